#!/usr/bin/env bash
# Runs Rust's test programs as scripts/build/workspace.py has built them, and goes on after one fails.
#   rust.sh FOLDER/NAME… -- [ARGUMENT…]    such as: rust.sh core/engine 'bindings/*/unit' -- waiters::
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
programs=() status=0
shopt -s extglob
cd "$CARGO_TARGET_DIR/tests"
while [[ $# != 0 && "$1" != -- ]]; do
    for program in $1.test; do programs+=("${program%.test}"); done
    shift
done
[[ $# == 0 ]] || shift
for program in "${programs[@]}"; do
    say "tests of $program"
    # As under cargo, a test runs in its package's folder. The runner counts this script's lines to find crashed programs.
    (cd "$ROOT/${program%/*}" && "$CARGO_TARGET_DIR/tests/$program.test" "$@") || {
        echo "error: test failed, to rerun: scripts/test/rust.sh $program (exit status $?)"
        status=101
    }
done
exit "$status"
