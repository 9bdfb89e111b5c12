#!/usr/bin/env bash
# Joins the images that release.sh has built of one program, one for each architecture, into one multi-architecture image.
#
#   deploy/join-images.sh OUT.oci.tar IMAGE.oci.tar…
set -euo pipefail

if [ $# -lt 2 ] || [[ $1 == -* ]]; then
    sed -n '2,4s/^# \{0,1\}//p' "$0" >&2
    exit 2
fi
fail() {
    echo "join-images.sh: $*" >&2
    exit 1
}
out=$1
shift
[ ! -e "$out" ] || fail "$out exists; the first argument names the file to write"
# shellcheck source=/dev/null
source "$(dirname "$0")/packages.sh"
command -v jq >/dev/null || apt jq
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

blob() { cat "$work/blobs/sha256/${1#sha256:}"; }

for archive in "$@"; do
    tar -xf "$archive" -C "$work" blobs index.json oci-layout || fail "$archive is not an OCI archive"
    config=$(blob "$(jq -r '.manifests[0].digest' "$work/index.json")" | jq -r .config.digest)
    [ "$config" != null ] || fail "$archive has several architectures already"
    jq -c --argjson platform "$(blob "$config" | jq '{architecture, os}')" '.manifests[0] + {$platform}' "$work/index.json"
done >"$work/images"
jq -es 'map(.annotations) | unique | length == 1' "$work/images" >/dev/null || fail "the images differ in their program or version"
jq -es 'map(.platform) | length == (unique | length)' "$work/images" >/dev/null || fail "two images have the same architecture"

type=application/vnd.oci.image.index.v1+json
jq -cs --arg mediaType "$type" '{schemaVersion: 2, $mediaType, manifests: map(del(.annotations))}' "$work/images" >"$work/joined"
digest=$(sha256sum "$work/joined" | cut -d' ' -f1)
jq -cs --arg mediaType "$type" --arg digest "sha256:$digest" --argjson size "$(stat -c %s "$work/joined")" \
    '{schemaVersion: 2, manifests: [{$mediaType, $digest, $size, annotations: .[0].annotations}]}' "$work/images" >"$work/index.json"
mv "$work/joined" "$work/blobs/sha256/$digest"
tar --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -C "$work" -cf "$out" blobs index.json oci-layout
