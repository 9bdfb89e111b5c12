#!/usr/bin/env bash
# Installs Evenkeel in each way that the manual offers, outside the checkout, and runs the demo on the result.
set -euo pipefail
cd "$(dirname "$0")/.."
source deploy/packages.sh
checkout=$PWD
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# demo PREFIX: runs the demo on the programs in PREFIX/bin.
demo() {
    cp "$target/debug/simulate" "$1/bin"
    "$checkout/deploy/demo.sh" --once --bin-dir "$1/bin"
}

cargo build --locked --bins --tests

echo "==> The archive"
deploy/release.sh "$work/dist"
(cd "$work/dist" && sha256sum --check SHA256SUMS)
mkdir "$work/archive"
tar -xf "$work"/dist/evenkeel-[0-9]*.tar.gz -C "$work/archive" --strip-components=1
for script in "$work"/archive/share/bash-completion/completions/*; do
    bash -c 'source "$1" && complete -p "$(basename "$1")"' completion "$script"
done
demo "$work/archive"

echo "==> The images"
for program in evenkeel-control-plane evenkeel-agent; do
    version=$("$work/archive/bin/$program" --version)
    mkdir "$work/$program"
    tar -xf "$work/dist/$program"-*.oci.tar -C "$work/$program"
    umoci unpack --rootless --image "$work/$program:${version#* }" "$work/$program/bundle"
    [ "$(unshare --map-root-user --root "$work/$program/bundle/rootfs" "/usr/local/bin/$program" --version)" = "$version" ]
done

echo "==> cargo install from a git URL"
# The archive has covered the release profile, so this build takes the quick one.
git clone --quiet --bare . "$work/evenkeel.git"
toolchain=$(rustc --print sysroot)/bin
(cd "$work" && PATH=$toolchain:$PATH cargo install --locked --git "file://$work/evenkeel.git" --profile demo --target-dir "$target" \
    --root "$work/cargo" evenkeel-control-plane evenkeel-agent)
for program in evenkeel-control-plane evenkeel-agent; do
    # No configuration file of cargo is read in this way, so the allocator's settings must come from the source.
    statistics=$(_RJEM_MALLOC_CONF=stats_print:true "$work/cargo/bin/$program" --version 2>&1)
    grep -q 'opt.narenas: 1$' <<<"$statistics"
done
demo "$work/cargo"
