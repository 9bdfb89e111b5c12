#!/usr/bin/env bash
# Builds a release for this machine's architecture: an archive, an OCI image of each program, the charts, and SHA256SUMS.
# It needs no container engine, and installs umoci and helm if they are missing.
#
#   deploy/release.sh [DIR]    writes to DIR, by default target/dist. EVENKEEL_BIN_DIR names programs that are built already
set -euo pipefail

case ${1:-} in
    -h | --help) sed -n '2,5s/^# \{0,1\}//p' "$0"; exit 0 ;;
    -*) echo "release.sh: unknown flag $1" >&2; exit 2 ;;
esac
out=${1:+$(realpath -m "$1")}
cd "$(dirname "$0")/.."
source deploy/packages.sh
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=${out:-$target/dist}
need_compilers
need_helm
command -v umoci >/dev/null || apt umoci
command -v jq >/dev/null || apt jq

bin=${EVENKEEL_BIN_DIR:-$target/release}
# .cargo/config.toml leaves a source of entropy out of other builds.
export AWS_LC_SYS_NO_JITTER_ENTROPY=0
[ -n "${EVENKEEL_BIN_DIR:-}" ] || cargo build --release --locked --bin evenkeel-control-plane --bin evenkeel-agent
version=$("$bin/evenkeel-agent" --version | cut -d' ' -f2)
architecture=$(dpkg --print-architecture)
# Files get the time of the commit, so that the same binaries give the same checksums.
epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
mkdir -p "$out" "$work/dist"

pack() { tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$epoch" "$@"; }

# The archive has the layout of /usr/local.
archive() {
    local name=evenkeel-$version-linux-$architecture program
    local tree=$work/$name
    mkdir -p "$tree"/share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d,doc/evenkeel/deploy}
    for program in evenkeel-control-plane evenkeel-agent; do
        local completion=("$bin/$program" completion)
        [ "$program" != evenkeel-agent ] || completion[1]=--completion
        install -D "$bin/$program" "$tree/bin/$program"
        "${completion[@]}" bash >"$tree/share/bash-completion/completions/$program"
        "${completion[@]}" zsh >"$tree/share/zsh/site-functions/_$program"
        "${completion[@]}" fish >"$tree/share/fish/vendor_completions.d/$program.fish"
    done
    ln -s evenkeel-control-plane "$tree/bin/kubectl-evenkeel"
    install -D -m 0644 -t "$tree/lib/systemd/system" deploy/evenkeel-control-plane.service
    cp -r README.md CHANGELOG.md LICENSE docs "$tree/share/doc/evenkeel"
    cp -rL deploy/{agent.yaml,control-plane.yaml,charts,examples,monitoring} "$tree/share/doc/evenkeel/deploy"
    pack -C "$work" -c "$name" | gzip -n >"$work/dist/$name.tar.gz"
}

# image PROGRAM: the program, the libraries that it was linked against, the public CAs, and no shell.
image() {
    local tree=$work/root-$1 layout=$work/oci-$1 library module notice created
    install -D "$bin/$1" "$tree/usr/local/bin/$1"
    for library in $(ldd "$bin/$1" | grep -o '/[^ ]*'); do
        install -D "$library" "$tree$library"
        # Before 2.34, glibc loads its resolver at run time, so ldd does not list it.
        [[ $library == */libc.so.6 ]] || continue
        for module in "${library%/*}"/lib{nss_dns,nss_files,resolv}.so.2; do
            [ ! -e "$module" ] || install -D "$module" "$tree$module"
        done
    done
    for notice in libc6 libgcc-s1 ca-certificates; do
        [ ! -e "/usr/share/doc/$notice/copyright" ] || install -D -m 0644 "/usr/share/doc/$notice/copyright" "$tree/usr/share/doc/$notice/copyright"
    done
    install -D -m 0644 LICENSE "$tree/usr/share/doc/evenkeel/LICENSE"
    mkdir -p "$tree/etc/ssl/certs"
    # This machine's own bundle may have private CAs.
    awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$tree/etc/ssl/certs/ca-certificates.crt"
    echo 'nonroot:x:65532:65532::/:/sbin/nologin' >"$tree/etc/passwd"
    echo 'hosts: files dns' >"$tree/etc/nsswitch.conf"
    pack -C "$tree" -cf "$work/layer.tar" .
    # A new volume takes its owner from this directory.
    mkdir -p "$tree/var/lib/evenkeel"
    pack -C "$tree" -rf "$work/layer.tar" --no-recursion var var/lib
    pack -C "$tree" -rf "$work/layer.tar" --owner=65532 --group=65532 var/lib/evenkeel
    created=$(date -u -d "@$epoch" +%FT%TZ)
    umoci init --layout "$layout"
    umoci new --image "$layout:$version"
    umoci raw add-layer --image "$layout:$version" --no-history "$work/layer.tar"
    umoci config --image "$layout:$version" --no-history --created "$created" --os linux --architecture "$architecture" \
        --config.user 65532:65532 --config.env PATH=/usr/local/bin --config.entrypoint "/usr/local/bin/$1" \
        --config.label "org.opencontainers.image.version=$version" --config.label org.opencontainers.image.licenses=Apache-2.0
    umoci gc --layout "$layout"
    # containerd names an imported image after this annotation.
    jq -c --arg name "docker.io/library/$1:$version" '.manifests[0].annotations["io.containerd.image.name"] = $name' \
        "$layout/index.json" >"$work/index.json"
    mv "$work/index.json" "$layout/index.json"
    pack -C "$layout" -cf "$work/dist/$1-$version-linux-$architecture.oci.tar" blobs index.json oci-layout
}

archive
for program in evenkeel-control-plane evenkeel-agent; do
    image "$program"
    helm package --destination "$work/dist" "deploy/charts/$program" >/dev/null
done
(cd "$work/dist" && sha256sum -- evenkeel-* >SHA256SUMS)
cp "$work"/dist/* "$out"
echo "The release is in $out:"
cat "$out/SHA256SUMS"
