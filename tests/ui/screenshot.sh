#!/usr/bin/env bash
# Runs the demo, and regenerates the README's screenshot from it.
set -euo pipefail
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
./tests/run.sh build

work=$(mktemp -d)
./deploy/demo.sh --bin-dir "$target/debug" --data-dir "$work/data" >"$work/demo.log" 2>&1 &
demo=$!
trap 'kill "$demo" 2>/dev/null || true; wait; rm -rf "$work"' EXIT
until grep -q "Everything stays up" "$work/demo.log"; do
    kill -0 "$demo" 2>/dev/null || { cat "$work/demo.log"; exit 1; }
    sleep 1
done
NODE_PATH=$target/clients/ui/node_modules BIN_DIR=$target/debug DATA_DIR=$work/data node tests/ui/screenshot.js docs/web-ui.png
