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
        # The binaries need the glibc of their build machine or a later one, so that is an old one.
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: azure/setup-helm@v4
      - run: rustup toolchain install
      - run: ./deploy/release.sh dist
      - uses: actions/upload-artifact@v4
        with:
          name: evenkeel-${{ runner.arch }}
          path: dist
          if-no-files-found: error
