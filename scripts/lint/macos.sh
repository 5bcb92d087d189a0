#!/usr/bin/env bash
# Checks on Linux that the engine, the command and every binding compile for macOS, as do the tests of `make test-portable`.
# Nothing runs. `make release-check` also links them: TARGET=aarch64-apple-darwin scripts/release/dist.sh
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
# shellcheck source=scripts/setup/cross.sh
source scripts/setup/cross.sh
target=aarch64-apple-darwin
crates=(-p fencelock-cli -p fencelock-c -p fencelock-uniffi -p fencelock-python -p fencelock-node)
use_rust_for "$target"
# `cargo check` links nothing, so `true` can stand in for the C compiler.
export CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true
cargo check --quiet --locked --target "$target" "${crates[@]}"
read -ra tested <<<"$("$(find_python)" scripts/build/workspace.py portable --packages)"
cargo check --quiet --locked --target "$target" "${tested[@]}" --lib --bins --tests
say "macOS: the engine, the command, the bindings and their tests compile"
