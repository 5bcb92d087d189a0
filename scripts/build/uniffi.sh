#!/usr/bin/env bash
# Writes the Kotlin and Ruby that call bindings/uniffi, which uniffi generates, if a source has changed. Both are
# committed. The first time takes a minute.
# uniffi.sh --check: fails if a source has changed since then. uniffi.sh --compare: generates, and fails on a difference.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
sources=bindings/uniffi/sources.sha256

case "${1:-}" in
--check)
    is_current "$sources" || fail "the Kotlin and Ruby that uniffi generates are older than bindings/uniffi; run make fmt"
    exit
    ;;
--compare) arguments=(--check) ;;
*)
    arguments=()
    ! is_current "$sources" || exit 0
    say "generating the Kotlin and Ruby that call bindings/uniffi"
    ;;
esac

# What is built to be installed has no symbols, by which uniffi finds the calls.
cargo build --quiet --locked -p fencelock-uniffi
cargo run --quiet --locked --manifest-path bindings/uniffi/generate/Cargo.toml -- \
    "$CARGO_TARGET_DIR/debug/libfencelock_uniffi.so" "${arguments[@]}"
[[ "${1:-}" == --compare ]] || git ls-files bindings/uniffi '*/fencelock_calls.*' | grep -v '\.sh$\|\.sha256$' |
    xargs sha256sum >"$sources"
