name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade and semver checks need the commits of the releases.
          fetch-depth: 0
      # The tests take Kubernetes and Helm from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Allow the namespaces in which the tests imitate pods and machines
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
      - run: ./tests/run.sh

  release:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The binaries need the glibc that they were built with or a later one, so that is an old one.
    container: buildpack-deps:jammy
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: azure/setup-helm@v4
      # This installs rustup, which then follows rust-toolchain.toml.
      - uses: dtolnay/rust-toolchain@stable
      - run: rustup toolchain install
      - run: ./deploy/release.sh dist
      - uses: actions/upload-artifact@v4
        with:
          name: evenkeel-${{ runner.arch }}
          path: dist
          if-no-files-found: error

  images:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - run: |
          mkdir images
          for program in evenkeel-agent evenkeel-control-plane; do
            ./deploy/join-images.sh "images/$program.oci.tar" "dist/$program"-*.oci.tar
          done
      - uses: actions/upload-artifact@v4
        with:
          name: evenkeel-images
          path: images
          if-no-files-found: error
