#!/usr/bin/env bash
# Builds the Node package in node/, if its sources have changed. FENCELOCK_PROFILE is cargo's profile.
#   node.sh lib    builds only the JavaScript, without the native module
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
scripts/setup/setup.sh node
# Lint and tests may ask for the JavaScript at the same time.
lock "$TOOLS/node.lock"
cd node

# Prints a hash of the toolchain, the build settings, and the given files and folders.
fingerprint() {
    {
        node --version
        rustc --version
        checksums package-lock.json package.json tsconfig*.json scripts/build.mjs "$@"
    } | sha256
}

# build TARGET OUTPUT SOURCE…: builds TARGET if OUTPUT is missing, or the sources' fingerprint has changed.
build() {
    local what="$1" made="$2" stamp="build/.$1-stamp" now
    local profile="${FENCELOCK_PROFILE:-release}" before
    now="$(fingerprint "${@:3}")"
    before="$(cat "$stamp" 2>/dev/null || true)"
    # A release build also serves the other profiles.
    if [[ "$before" == "release $now" || "$before" == "$profile $now" ]] && compgen -G "$made" >/dev/null; then
        return
    fi
    mkdir -p build
    rm -f "$stamp"
    say "building the Node package ($what)"
    node scripts/build.mjs "--$what" >"build/$what.log" 2>&1 || {
        cat "build/$what.log" >&2
        fail "the Node package could not be built"
    }
    # Compute the fingerprint again, because the build may have written one of its own sources.
    echo "$profile $(fingerprint "${@:3}")" >"$stamp"
}

if [[ "${1:-}" == lib ]]; then
    :
elif [[ -n "${FENCELOCK_PREBUILT:-}" ]]; then
    host="$(rustc --print host-tuple)" cpu="$(node -p process.arch)"
    rm -f build/.native-stamp fencelock.*.node
    case "$host" in
    *-darwin) cp "$FENCELOCK_PREBUILT/libfencelock_node.dylib" "fencelock.darwin-$cpu.node" ;;
    *) cp "$FENCELOCK_PREBUILT/libfencelock_node.so" "fencelock.linux-$cpu-${host##*-}.node" ;;
    esac
else
    build native "fencelock.*.node" src lib/native.d.ts build.rs Cargo.toml ../Cargo.toml ../Cargo.lock \
        ../core/Cargo.toml ../core/src ../bindings/bridge
    # These hashes let lint and fmt see that the declarations are current, without a build.
    find src lib/native.d.ts -type f -print0 | sort -z | xargs -0 sha256sum >sources.sha256
fi
build lib dist/wasm/embedded.js lib ../bindings/wasm/*.wasm
# The package falls back to WebAssembly by itself, and no test may pass on a stale module.
[[ -z "${FENCELOCK_PREBUILT:-}" ]] || ../scripts/build/wasm.sh --check 2>/dev/null || rm dist/*.wasm dist/wasm/embedded.js
[[ "${1:-}" == lib ]] || build test build/test/server.mjs test lib
