#!/usr/bin/env bash
# Builds the manual with mdbook into a folder (default: target/manual), and checks its links and their anchors.
set -euo pipefail
cd "$(dirname "$0")/.."
out=$(realpath -m "${1:-${CARGO_TARGET_DIR:-target}/manual}")
# shellcheck source=/dev/null
source deploy/packages.sh
command -v micromamba >/dev/null || apt micromamba
for package in mdbook=0.5 mdbook-mermaid=0.17 lychee=0.23; do
    command -v "${package%=*}" >/dev/null || conda "${package%=*}" "$package"
done

book=$(mktemp -d)
trap 'rm -rf "$book"' EXIT
mkdir "$book/src"
cp -r docs deploy CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE "$book/src"
# The pages link to files all over the repository, so the book keeps its layout and takes those files along.
for page in *.md docs/*.md docs/*/*.md; do
    { grep -oE '\]\([^)#:]+' "$page" || true; } | cut -c3- | while read -r link; do
        file=$(realpath -m --relative-to=. "$(dirname "$page")/$link")
        [ ! -f "$file" ] || [ "$page" = README.md ] || cp --parents "$file" "$book/src"
    done
done
mv "$book/src/docs/book.toml" "$book"
sed -E 's#\]\(([^)])#](docs/\1#; s#docs/\.\./##' docs/SUMMARY.md >"$book/src/SUMMARY.md"
mdbook-mermaid install "$book" >/dev/null 2>&1
mdbook build --dest-dir "$out" "$book"
# The book's index.html is its first page once more, in a folder in which that page's links lead nowhere.
echo '<!doctype html><meta http-equiv="refresh" content="0; url=docs/introduction.html">' >"$out/index.html"
lychee --offline --include-fragments --no-progress --root-dir "$out" "$out/docs/**/*.html" "$out"/{CHANGELOG,CONTRIBUTING,SECURITY}.html
echo "Open $out/index.html."
