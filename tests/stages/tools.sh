# shellcheck shell=bash
# A part of run.sh: installs the programs that the tests use.

# The stage that installs these servers has a shell of its own.
export EVENKEEL_OLDER_KUBERNETES=${EVENKEEL_OLDER_KUBERNETES:-$programs/kubernetes-1.33/bin}
# Where need_node installs Node.js, it takes the place of an older one.
export PATH="$programs/node/bin:$PATH"

stage_tools() {
    need_compilers
    command -v curl >/dev/null || apt curl || true
    command -v python3 >/dev/null || apt python3 || missing python3
    need_etcd || missing etcd
    command -v ip >/dev/null || apt iproute2 || missing ip
    command -v faketime >/dev/null || apt faketime || missing faketime
    need_kubectl || missing kubectl
    need_kubernetes || missing kube-apiserver
    need_older_kubernetes || missing "Kubernetes 1.33"
    need_prometheus || missing prometheus
    need_named || missing BIND
    need_nextest
    clients
}

need_nextest() {
    cargo nextest --version >/dev/null 2>&1 || conda cargo-nextest cargo-nextest || tool nextest
}

# tool NAME: installs `cargo NAME` if it is missing. A debug build is faster to install, and fast enough to run.
tool() {
    cargo "$1" --version >/dev/null 2>&1 && return
    CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug "cargo-$1"
}

# Installs pinned Kubernetes clients below the target directory, where the end-to-end tests find them.
clients() {
    local folder=$target/clients
    mkdir -p "$folder"
    python_client "$folder/oidc" oidc || missing "the OIDC provider"
    python_client "$folder/python" || missing "the Python client"
    node_modules "$folder/javascript" tests/clients/javascript || missing "the JavaScript client"
    node_modules "$folder/ui" tests/ui || missing "the tools of the web UI's tests"
    command -v chromium >/dev/null || apt chromium fonts-dejavu-core || missing chromium
    helm_client "$folder/helm" || missing helm
    helm4_client "$folder/helm4" || missing "helm 4"
}

# Helm 4 waits by the conventions of kstatus, as Flux does.
helm4_client() {
    [ -x "$programs/helm4/bin/helm" ] || micromamba create -q -y -p "$programs/helm4" -c conda-forge kubernetes-helm=4.2 >/dev/null || return 1
    mkdir -p "$1" && ln -sf "$programs/helm4/bin/helm" "$1/helm"
}

helm_client() {
    [ -x "$programs/bin/helm" ] || conda helm kubernetes-helm=3.19 || wheel helm || return 1
    mkdir -p "$1" && ln -sf "$programs/bin/helm" "$1/helm"
}

# python_client FOLDER [NAME]: installs the requirements of tests/clients/NAME.
python_client() {
    local wanted=tests/clients/${2:-python}/requirements.txt
    cmp -s "$wanted" "$1/requirements.txt" && return
    rm -rf "$1"
    if ! python3 -m venv "$1" >/dev/null 2>&1; then
        apt python3-venv && python3 -m venv "$1" || return 1
    fi
    "$1/bin/python" -m pip install -q --disable-pip-version-check -r "$wanted" && cp "$wanted" "$1/requirements.txt" && return
    rm -rf "$1"
    return 1
}

# Debian's Node.js is too old.
need_node() {
    node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' 2>/dev/null && return
    command -v micromamba >/dev/null || apt micromamba || return 1
    micromamba create -q -y -p "$programs/node" -c conda-forge nodejs=26 >/dev/null && hash -r
}

# node_modules FOLDER SOURCE: installs the packages of SOURCE/package-lock.json.
node_modules() {
    local wanted=$2
    need_node || return 1
    cmp -s "$wanted/package-lock.json" "$1/package-lock.json" && [ -e "$1/node_modules" ] && return
    rm -rf "$1"
    mkdir -p "$1"
    cp "$wanted/package.json" "$wanted/package-lock.json" "$1"
    (cd "$1" && npm ci --ignore-scripts --no-audit --no-fund --silent) && return
    rm -rf "$1"
    return 1
}
