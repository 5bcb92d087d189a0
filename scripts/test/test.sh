#!/usr/bin/env bash
# Builds, lints, and runs every test that is quick enough for each change. What takes longer: scripts/test/all.sh.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
# Tests start servers of their own, and some want it unset.
unset FENCELOCK_URL
# What is built as its users do is built as setup.sh has.
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
work="$(mktemp -d)"
summary="$work/summary"
mkdir "$work/failed"
trap 'rm -rf "$work"; jobs -p | xargs --no-run-if-empty kill' EXIT

# Most tests wait far more than they compute.
cores="$(nproc)"
export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$((cores < 4 ? 4 : cores))}"

# Runs one suite, and keeps its lines that sum up for the end; the rest go on if it fails.
run() {
    local log begun="$SECONDS"
    log="$(mktemp --tmpdir="$work" log.XXXXXX)"
    say "$*"
    limited 1800 "$@" 2>&1 | tee "$log" | tee >(grep -aE '^test result: |^model: [0-9]+ states|^=+ .*(passed|failed|error).* in |examples in |^ok .*fencelock|^[0-9]+ runs, |Tests run: [0-9]+, .*[0-9]$|^[^ ]+ (pass|fail) [0-9]+$|^NOT PLAYED' \
        >>"$summary") || printf '%s\0' "$log" -- "$@" >"$work/failed/${log##*.}"
    echo "$((SECONDS - begun)) s: $*" | sed "s|$ROOT/||g" >>"$work/times"
}

# What failed while other tests ran beside it is played once more, alone, when all has ended.
play_failed_again() {
    local suite status=0
    for suite in "$work"/failed/*; do
        [[ -e "$suite" ]] || continue
        xargs -0 "$VENV/bin/python" scripts/test/play_again.py <"$suite" 2>&1 | tee "$work/again" || status=1
        grep -aE '^(unsteady|failed)[,:]' "$work/again" >>"$work/verdicts" || status=1
    done
    return "$status"
}

scripts/setup/setup.sh rust
# --tests leaves out the examples in the documentation, and what no test can be in.
workspace=(cargo test --locked --no-fail-fast --workspace --tests)
# The model's searches, by parts of their names.
searches=(every_path_and_random_walks ::control::)

# These only compute, and no time limit is in them: they take what the builds and all other tests leave of the cores, until the end.
{
    for search in "${searches[@]}"; do
        # Cargo itself keeps its priority, since others wait for its lock.
        FENCELOCK_CONFORMANCE_ON=none run "${workspace[@]}" --config 'target."cfg(unix)".runner="nice -n 19"' -- "$search"
    done
} >"$work/computing" 2>&1 &
computing="$!"
scripts/build/tests.sh
# The build may have installed Go.
# shellcheck source=scripts/common.sh
source scripts/common.sh
have_go_link_anew

# These wait more than they compute: four rows of about the same length run side by side, and are shown one after the other.
{
    run "$VENV/bin/python" -m pytest -k 'not test_host_' python
    run "$VENV/bin/python" -m pytest scripts
} >"$work/python" 2>&1 &
python="$!"
{
    run "$VENV/bin/python" conformance/docs/check_services.py
    run scripts/test/node.sh
    run scripts/test/ruby.sh
    run scripts/lint/go-systems.sh
    run "$VENV/bin/python" -m pytest -k test_host_ python
    # Written by the build of the Node package.
    run git diff --exit-code -- node/lib/native.d.ts
} >"$work/node" 2>&1 &
node="$!"
{
    run "$VENV/bin/python" conformance/docs/check_readme.py
    run "$VENV/bin/python" conformance/docs/check_postgres.py
    run "$VENV/bin/python" conformance/docs/check_c.py
    run scripts/test/cli.sh
    run scripts/test/go.sh
    run scripts/test/jvm.sh
    run "$VENV/bin/python" conformance/docs/check_others.py
} >"$work/others" 2>&1 &
others="$!"
FENCELOCK_CONFORMANCE_ON=none run "${workspace[@]}" -- "${searches[@]/#/--skip=}"
run cargo test --locked --no-fail-fast --workspace --doc
run scripts/test/servers.sh
wait "$python" "$node" "$others"
cat "$work/python" "$work/node" "$work/others"
# The scenarios start thousands of processes, which need every core.
run cargo test --locked --no-fail-fast --workspace --test scenarios
wait "$computing"
cat "$work/computing"
good=1
play_failed_again || good=

say "in all:"
# Crates without tests have nothing to say here.
grep -v ': ok. 0 passed; 0 failed' "$summary"
cat "$work/times"
[[ ! -e "$work/verdicts" ]] || cat "$work/verdicts"
[[ -n "$good" ]] || exit 1
