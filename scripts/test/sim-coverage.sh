#!/usr/bin/env bash
# Prints which lines behind the seam and in `decisions/` the simulator reaches, file by file.
#   sim-coverage.sh [SECONDS]    runs random seeds for this long (60); the marked lines are in target/sim-coverage
set -euo pipefail
if [[ "${1:-}" == *rustc ]]; then
    # Cargo calls this script in place of rustc for our own crates, so the dependencies are not built again.
    exec "$@" -C instrument-coverage
fi
wrapper="$(realpath "$0")"
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
llvm="$(tool_folder llvm-tools)/bin" out="$CARGO_TARGET_DIR/sim-coverage"
rm -rf "$out"
mkdir -p "$out"
export LLVM_PROFILE_FILE="$out/build.profraw"
RUSTC_WORKSPACE_WRAPPER="$wrapper" cargo build --quiet --locked --profile sim -p fencelock-sim
cp "$CARGO_TARGET_DIR/sim/sim" "$out/sim"
LLVM_PROFILE_FILE="$out/sim.profraw" "$out/sim" --seconds "${1:-60}" --keep-going
"$llvm/llvm-profdata" merge --sparse "$out/sim.profraw" --output "$out/sim.profdata"
# The simulator has no `memory:` store, whose rules are in ledger/.
options=("$out/sim" --instr-profile "$out/sim.profdata" --ignore-filename-regex '/(memory|ledger)/')
sources=(core/src/protocol core/src/decisions)
"$llvm/llvm-cov" show "${options[@]}" --output-dir "$out/lines" "${sources[@]}"
"$llvm/llvm-cov" report "${options[@]}" --show-region-summary=false --show-branch-summary=false "${sources[@]}"
