#!/usr/bin/env bash
# Generates the Kotlin and Ruby bindings of bindings/uniffi, if a source has changed. Both are committed. The first run
# takes a minute.
#   uniffi.sh --check      fails if a source is newer than the generated files
#   uniffi.sh --compare    generates them, and fails on a difference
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

# Use a debug build, because release builds strip the symbols that uniffi reads.
cargo build --quiet --locked -p fencelock-uniffi
cargo run --quiet --locked --manifest-path bindings/uniffi/generate/Cargo.toml -- \
    "$CARGO_TARGET_DIR/debug/libfencelock_uniffi.so" "${arguments[@]}"
[[ "${1:-}" == --compare ]] || git ls-files bindings/uniffi '*/fencelock_calls.*' | grep -v '\.sh$\|\.sha256$' |
    xargs sha256sum >"$sources"
