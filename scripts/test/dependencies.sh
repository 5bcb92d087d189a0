#!/usr/bin/env bash
# Uses each package from a new project, without our lock files, with the oldest and the newest dependencies that it allows.
#   dependencies.sh ECOSYSTEM…    the folders in dependencies/; without arguments, all of them
# FENCELOCK_LONG=1 adds the cases that take minutes.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
unset FENCELOCK_URL
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
passed=0 failed=0

is_long() { [[ "${FENCELOCK_LONG:-}" == 1 ]]; }

# check NAME COMMAND…: runs a case in an empty folder, and stops it at the first command that fails. A case that passes
# shows its last line, which names the versions; one that fails shows all its output.
check() {
    local project status
    project="$(mktemp -d "$work/XXXXXX")"
    # In a condition or before `||`, bash would ignore `set -e` within the case.
    set +e
    (
        set -e
        cd "$project"
        "${@:2}"
    ) >"$project.log" 2>&1 </dev/null
    status=$?
    set -e
    if [[ "$status" == 0 ]]; then
        passed=$((passed + 1))
        echo "ok $ecosystem, $1: $(tail -n 1 "$project.log")"
    else
        failed=$((failed + 1))
        cat "$project.log"
        echo "FAILED $ecosystem, $1"
    fi
}

[[ $# != 0 ]] || set -- rust python node go ruby jvm
for ecosystem in "$@"; do
    here="$ROOT/scripts/test/dependencies/$ecosystem"
    [[ -f "$here/cases.sh" ]] || fail "there is no ecosystem $ecosystem; scripts/test/dependencies has a folder for each"
    # shellcheck source=/dev/null
    source "$here/cases.sh"
done
echo "$passed passed, $failed failed"
[[ "$failed" == 0 ]]
