#!/usr/bin/env bash
# Builds the native library of Java, Kotlin and Ruby: build.sh PROFILE FOLDER
# It goes into the platform's subfolder of FOLDER, where JNA looks for it. CARGO_BUILD_TARGET selects another platform.
set -euo pipefail
profile="$1"
mkdir -p "$2"
folder="$(cd "$2" && pwd)"
PATH="$PATH:${CARGO_HOME:-$HOME/.cargo}/bin"
command -v cargo >/dev/null || {
    echo "error: cargo is missing, which builds fencelock's native library; install it by https://rustup.rs" >&2
    exit 1
}
cd "$(dirname "$0")/../.."
target="${CARGO_BUILD_TARGET:-$(rustc --print host-tuple)}"
cpu="${target%%-*}" name=libfencelock_uniffi
case "$target" in
x86_64-*linux-gnu | aarch64-*linux-gnu) to="$folder/linux-${cpu/_/-}/$name.so" ;;
x86_64-*linux-musl | aarch64-*linux-musl) to="$folder/linux-${cpu/_/-}/${name}_musl.so" ;;
*-apple-darwin) to="$folder/darwin-${cpu/_/-}/$name.dylib" ;;
*)
    echo "error: fencelock for the JVM and Ruby needs Linux or macOS on x86-64 or arm64, not $target" >&2
    exit 1
    ;;
esac
# Name the target as the Python and Node builds do, so that they share the compiled dependencies.
# Test runs have built the library already, and name its folder in FENCELOCK_PREBUILT.
[[ -n "${FENCELOCK_PREBUILT:-}" ]] || cargo build --quiet --locked -p fencelock-uniffi --profile "$profile" --target "$target"
built="${FENCELOCK_PREBUILT:-${CARGO_TARGET_DIR:-target}/$target/${profile/#dev/debug}}/$name.${to##*.}"
mkdir -p "$(dirname "$to")"
cmp -s "$built" "$to" || install -m 755 "$built" "$to"
