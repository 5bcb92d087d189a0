#!/usr/bin/env bash
# Builds what `make demo` runs: the Python package in .venv, and a Rust program. `make test` reuses this unoptimised build.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
python="$(find_python)"
say "building the Python package and the demo, unoptimised"
scripts/setup/setup.sh venv &
"$python" scripts/build/workspace.py demo
wait $!
FENCELOCK_PREBUILT="$CARGO_TARGET_DIR/debug" scripts/build/python.sh
