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

if [[ "${1:-}" == lib ]]; then
    :
elif [[ -n "${FENCELOCK_PREBUILT:-}" ]]; then
    host="$(rustc --print host-tuple)" cpu="$(node -p process.arch)"
    rm -f fencelock.*.node
    case "$host" in
    *-darwin) cp "$FENCELOCK_PREBUILT/libfencelock_node.dylib" "fencelock.darwin-$cpu.node" ;;
    *) cp "$FENCELOCK_PREBUILT/libfencelock_node.so" "fencelock.linux-$cpu-${host##*-}.node" ;;
    esac
else
    ../scripts/setup/require.sh rust cc
    node scripts/build.mjs --native
    # These hashes let lint and fmt see that the declarations are current, without a build.
    find src lib/native.d.ts -type f -print0 | sort -z | xargs -0 "${sha256_command[@]}" >sources.sha256
fi
node scripts/build.mjs --lib
# The package falls back to WebAssembly by itself, and no test may pass on a stale module.
[[ -z "${FENCELOCK_PREBUILT:-}" ]] || ../scripts/build/wasm.sh --check 2>/dev/null || rm dist/*.wasm dist/wasm/embedded.js
[[ "${1:-}" == lib ]] || node scripts/build.mjs --test
