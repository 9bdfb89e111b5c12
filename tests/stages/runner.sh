# shellcheck shell=bash
# A part of run.sh: runs stages, and keeps their times and counts. Those are in files, because a stage may run in the background.

lanes=()
touch "$work"/{times,counts,skipped,left-out,failures}

finish() {
    local name seconds result
    # Each lane is a process group.
    [ ${#lanes[@]} = 0 ] || kill -- "${lanes[@]/#/-}" 2>/dev/null || true
    wait
    cat "$work/failures"
    printf '\n%-17s %6s %6s\n' stage time budget
    while read -r name seconds result; do
        print_time "$name" "$seconds" "${budgets[$name]}" "$result"
    done <"$work/times"
    print_time total "$SECONDS" "${total_budget:-}" ''
    sort -u "$work/left-out"
    sed 's/^/skipped: /' "$work/skipped"
    awk -v skipped="$(wc -l <"$work/skipped")" '{ passed += $1; failed += $2 }
        END { printf "%d passed, %d failed, %d skipped\n", passed, failed, skipped }' "$work/counts"
    rm -rf "$work"
}
trap finish EXIT

# print_time NAME SECONDS BUDGET RESULT
print_time() { printf '%-17s %3d:%02d %6s %s\n' "$1" $(($2 / 60)) $(($2 % 60)) "${3:+$3:00}" "$4"; }

say() { printf '\n==> %s\n' "$*"; }

# stages NAME…: runs each stage in a shell of its own, and ends at the first that fails. A stage is the function stage_NAME.
stages() {
    for current in "$@"; do
        say "$current"
        (run_stage)
    done
}

run_stage() {
    start=$SECONDS result=FAILED
    trap end_stage EXIT
    "stage_${current//-/_}"
    result=''
}

end_stage() {
    stop_members
    echo "$current $((SECONDS - start)) $result" >>"$work/times"
}

# beside NAME…: runs stages in the background until `join`. Their output is printed when they have ended.
beside() {
    set -m
    (
        set +m
        trap 'cat "$work/$1.log"' EXIT
        (stages "$@") >"$work/$1.log" 2>&1 </dev/null
    ) &
    lanes+=($!)
    set +m
}

join() {
    local lane
    for lane in "${lanes[@]}"; do wait "$lane"; done
    lanes=()
}

# missing PROGRAM: fails the run.
missing() {
    loud "$1 is missing and cannot be installed"
    exit 1
}

# skip REASON: lists the current stage as skipped.
skip() { echo "the stage $current: $1" >>"$work/skipped"; }

# skip_stage PROGRAM: does so for a missing program. In CI that fails the run.
skip_stage() {
    [ "${CI:-}" != true ] || missing "$1"
    skip "missing program: $1"
}

# counted COMMAND…: runs tests, and adds them to the counts.
counted() {
    local code=0
    "$@" 2>&1 | tee "$work/tests.log" || code=$?
    awk '/^ +Summary |^test result: / { for (i = 2; i <= NF; i++) {
        if ($i ~ /^passed/) passes += $(i - 1); if ($i ~ /^(failed|timed)/) failures += $(i - 1) } }
        END { print passes + 0, failures + 0 }' "$work/tests.log" >>"$work/counts"
    # The end of the output repeats how each failure begins, because CI may keep only that.
    [ "$code" = 0 ] || grep -A 14 'panicked at' "$work/tests.log" | cut -c1-240 >>"$work/failures" || true
    return "$code"
}
