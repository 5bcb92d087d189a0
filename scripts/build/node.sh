#!/usr/bin/env bash
# Builds the Node package in node/, if its sources have changed. FENCELOCK_PROFILE is cargo's profile.
#   node.sh lib    builds only the JavaScript, without the native module
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
cd node

# Installs node_modules/ if package-lock.json has changed.
install_tools() {
    cmp -s package-lock.json node_modules/.stamp && return
    say "installing node/package-lock.json (npm ci)"
    npm ci --silent --ignore-scripts --no-audit --no-fund || fail "npm ci failed in node/"
    cp package-lock.json node_modules/.stamp
}

# Prints a hash of the toolchain, the build settings, and the given files and folders.
fingerprint() {
    {
        node --version
        rustc --version
        sha256sum package-lock.json package.json tsconfig*.json scripts/build.mjs
        find "$@" -type f -print0 | sort -z | xargs -0 sha256sum
    } | sha256sum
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

version="$(node --version 2>/dev/null)" || fail "no Node found; Node 20 or later is needed (Debian: nodejs, npm)"
version="${version#v}"
[[ "${version%%.*}" -ge 20 ]] || fail "Node 20 or later is needed, this is $version"
command -v npm >/dev/null || fail "no npm found; it comes with Node (Debian: npm)"
install_tools
if [[ "${1:-}" != lib ]]; then
    build native "fencelock.*.node" src lib/native.d.ts build.rs Cargo.toml ../Cargo.toml ../Cargo.lock \
        ../core/Cargo.toml ../core/src ../bindings/bridge
    # These hashes let lint and fmt see that the declarations are current, without a build.
    find src lib/native.d.ts -type f -print0 | sort -z | xargs -0 sha256sum >sources.sha256
fi
build lib dist/index.mjs lib ../bindings/wasm/*.wasm
[[ "${1:-}" == lib ]] || build test build/test/server.mjs test lib
