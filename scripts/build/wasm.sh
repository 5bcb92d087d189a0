#!/usr/bin/env bash
# Builds the WebAssembly module, its translation to Go, and the smaller module for edge workers: bindings/wasm/README.md.
# All are committed, so that neither Node's package nor a Go program needs Rust.
#   wasm.sh            builds them if a source has changed; `make generated` calls this
#   wasm.sh --check    fails instead
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
module=bindings/wasm/fencelock.wasm for_redis=bindings/wasm/fencelock-redis.wasm sources=bindings/wasm/sources.sha256
go=bindings/go/internal/module

! is_current "$sources" || exit 0
[[ "${1:-}" != --check ]] || fail "the WebAssembly modules don't match their sources; run make generated. These differ:" \
    "$(sha256 -c "$sources" 2>/dev/null | sed -n 's/: FAILED.*//p' | xargs)"

scripts/setup/setup.sh rust go
[[ ! -x "$TOOLS/go/bin/go" ]] || GO="$TOOLS/go/bin/go"
use_rust_for wasm32-unknown-unknown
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
"$(tool_folder wasm2go)/bin/wasm2go" -unsafe -pkg module -o "$built/module.go" "$module"
rm -rf "$go"
python3 scripts/build/split_go_module.py "$built/module.go" "$go" "$(sed -n 's/^module //p' bindings/go/go.mod)/internal/module"
"$("$GO" env GOROOT)/bin/gofmt" -w "$go"

# The checksums cover cargo's list of sources, the build's settings and dependencies, and the results.
{
    sed "s|^[^:]*: ||; s|$ROOT/||g" "$built/fencelock_wasm.d" | tr ' ' '\n'
    printf '%s\n' Cargo.toml Cargo.lock .cargo/config.toml core/Cargo.toml bindings/wasm/Cargo.toml \
        scripts/build/wasm.sh scripts/build/split_go_module.py scripts/setup/tools/wasm2go.sh \
        "$module" "$for_redis" "$go"/*.go "$go"/*/*.go
} | sed '/^$/d' | LC_ALL=C sort -u | while read -r file; do sha256 "$file"; done >"$built/sources.sha256"
mv "$built/sources.sha256" "$sources"
say "give the modules a commit of their own: git add $go && git commit $module $for_redis $go $sources"
