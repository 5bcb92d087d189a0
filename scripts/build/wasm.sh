#!/usr/bin/env bash
# Builds the WebAssembly module, its translation to Go, and the smaller module for edge workers: bindings/wasm/README.md.
# All are committed, so that neither Node's package nor a Go program needs Rust.
# wasm.sh --check: fails if a source has changed since then. wasm.sh --fix: builds if that is so.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
module=bindings/wasm/fencelock.wasm for_redis=bindings/wasm/fencelock-redis.wasm sources=bindings/wasm/sources.sha256
go=bindings/go/internal/module/module.go

case "${1:-}" in
--check)
    is_current "$sources" || fail "$module is older than its sources; run make fmt"
    exit
    ;;
--fix) ! is_current "$sources" || exit 0 ;;
esac

rustup target add wasm32-unknown-unknown 2>/dev/null
# The stack needs little, and each client has its memory for itself. Panics name files without this machine's folders.
export CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS="-C link-arg=-zstack-size=131072 \
    --remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}/registry/src= --remap-path-prefix=$ROOT="
built="$CARGO_TARGET_DIR/wasm32-unknown-unknown/wasm"

# build FILE [CARGO'S OPTIONS]
build() {
    say "building $1"
    cargo build --quiet --locked -p fencelock-wasm --profile wasm --target wasm32-unknown-unknown "${@:2}"
    cp "$built/fencelock_wasm.wasm" "$1"
    echo "$1: $(wc -c <"$1") bytes, $(gzip -9c "$1" | wc -c) gzipped"
}

build "$for_redis" --no-default-features
# The full module comes last, as its sources include those of the other.
build "$module"
"$(tool_folder wasm2go)/bin/wasm2go" -unsafe -pkg module -o "$go" "$module"

# Cargo's list of what the module was built from, and what says how.
{
    sed "s|^[^:]*: ||; s|$ROOT/||g; s| |\n|g" "$built/fencelock_wasm.d"
    printf '%s\n' core/Cargo.toml bindings/wasm/Cargo.toml scripts/build/wasm.sh
} | sed '/^$/d' | sort -u | xargs sha256sum >"$sources"
