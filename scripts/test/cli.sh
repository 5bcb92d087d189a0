#!/usr/bin/env bash
# The tests of the program `fencelock`, in a shell and in terminals; arguments name some of them.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
[[ $# != 0 ]] || set -- bindings/cli/tests
# As the tests of the workspace build it.
cargo build --locked --quiet --workspace --bin fencelock --bin fencelock-testserver
FENCELOCK_CLI="$CARGO_TARGET_DIR/debug/fencelock" exec "$VENV/bin/python" -m pytest "$@"
