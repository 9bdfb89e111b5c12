#!/usr/bin/env bash
# Runs the checks and installs what they need. Ends with each stage's time beside its budget, and with the count of tests.
#
#   ./tests/run.sh            the default stages, several at a time; CI runs this
#   ./tests/run.sh quick      format, lint, and the tests that start no program
#   ./tests/run.sh --full     the default stages, and then the soaks, installs and comparisons
#   ./tests/run.sh STAGE…     these stages, one after the other
#   ./tests/run.sh only NAME… the tests whose names contain one of these, with the shared real members
#
# Tests that need outside data, or more than this machine allows, are left out, and the summary says so.
set -euo pipefail
cd "$(dirname "$0")/.."
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
export RUST_BACKTRACE=1
target=${CARGO_TARGET_DIR:-target}
work=$(mktemp -d)
names=()

# shellcheck source=/dev/null
source deploy/packages.sh
source tests/stages/runner.sh
source tests/stages/tools.sh
source tests/stages/left-out.sh
source tests/stages/default.sh
source tests/stages/full.sh
source tests/stages/releases.sh

# The budgets are in minutes, on two cores and from a fresh clone. Stages that run side by side share the cores.
declare -A budgets=([tools]=6 [format]=1 [licences]=2 [scripts]=2 [manual]=1 [build]=14 [lint]=1 [test]=12 [models]=1 [promises]=3 [demo]=3
    [unit]=3 [benchmarks]=90 [costs]=45)
full=(real-demo argo-cd install node upgrade accuracy moto variants schedules known-violations planted-faults plain-cluster real-promises fuzz)
for name in "${full[@]}"; do budgets[$name]=40; done

run_default() {
    need_compilers
    beside tools format licences scripts manual
    stages build lint
    join
    # The demo mostly waits, but has short deadlines, so it goes before the tests for the processor.
    beside demo
    (
        renice --priority 10 --pid $BASHPID >/dev/null
        stages promises test models
    )
    join
}

case ${1:-} in
    "")
        total_budget=30
        run_default
        ;;
    --full)
        run_default
        stages "${full[@]}"
        ;;
    quick)
        total_budget=5
        need_compilers
        need_nextest
        stages format build lint unit
        ;;
    only)
        names=("${@:2}")
        stages tools test
        ;;
    *)
        for name in "$@"; do
            [ -n "${budgets[$name]:-}" ] || { loud "no such stage: $name. The stages are: ${!budgets[*]}"; exit 2; }
        done
        [ "$1" = tools ] || stages tools
        stages "$@"
        ;;
esac
