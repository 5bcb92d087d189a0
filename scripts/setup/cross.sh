# Sourced after common.sh: lets plain cargo, and with it maturin, build for another platform or for an older glibc.
# shellcheck shell=bash

CROSS="$CARGO_TARGET_DIR/cross"
# The oldest glibc that the packages run on: that of RHEL 8 and Debian 10.
GLIBC=2.28

# use_linker TARGET LINKER: sets cargo's linker for a target.
use_linker() { export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$1")_LINKER=$2"; }

# Puts maturin, zig and cargo-zigbuild on the PATH.
use_dist_tools() {
    local tools="$CARGO_TARGET_DIR/dist-tools" list="$ROOT/scripts/release/requirements-dist.lock"
    if ! cmp -s "$list" "$tools/installed.txt"; then
        say "installing ${list#"$ROOT/"}" >&2
        rm -rf "$tools"
        "${PYTHON:-python3}" -m pip --disable-pip-version-check --no-input --quiet install --no-compile --no-deps \
            --require-hashes --target "$tools" -r "$list" || fail "pip could not install $list"
        cp "$list" "$tools/installed.txt"
    fi
    export PATH="$tools/bin:$tools/Scripts:$PATH" CARGO_ZIGBUILD_ZIG_PATH="$tools/ziglang/zig"
}

# Makes zig the compiler and linker for a target, and sets ZIG_CC. `cargo zigbuild` and `maturin --zig` would each use
# a linker wrapper of their own, so cargo would rebuild everything for each.
use_zig() {
    local target="$1" zig_target more=""
    case "$target" in
    *-linux-gnu) zig_target="${target%%-*}-linux-gnu.$GLIBC" ;;
    *-linux-musl) zig_target="${target%%-*}-linux-musl" ;;
    *-apple-darwin) zig_target="${target%%-*}-macos-none" more=" -F '$CROSS/frameworks'" ;;
    *) fail "TARGET=$target is unknown here; there are *-unknown-linux-gnu, *-unknown-linux-musl and *-apple-darwin" ;;
    esac
    local folder="$CROSS/zig-$zig_target"
    ZIG_CC="$folder/cc"
    mkdir -p "$folder"
    printf '#!/bin/sh\nexec cargo-zigbuild zig cc -- -g -fno-sanitize=all -target %s "$@"\n' "$zig_target$more" >"$ZIG_CC.$$"
    printf '#!/bin/sh\nexec cargo-zigbuild zig ar -- "$@"\n' >"$folder/ar.$$"
    chmod +x "$ZIG_CC.$$" "$folder/ar.$$"
    mv "$ZIG_CC.$$" "$ZIG_CC"
    mv "$folder/ar.$$" "$folder/ar"
    export "CC_${target//-/_}=$ZIG_CC" "AR_${target//-/_}=$folder/ar"
    use_linker "$target" "$ZIG_CC"
}

# zig ships macOS's C library, but not its frameworks. Write stubs with the symbols that the binding crates declare.
use_framework_stubs() {
    local framework crate source symbols folder frameworks="$CROSS/frameworks"
    for framework in Security:security-framework-sys CoreFoundation:core-foundation-sys; do
        crate="${framework#*:}" framework="${framework%:*}" folder="$frameworks/$framework.framework"
        source="$(cargo metadata --quiet --locked --format-version 1 --filter-platform "$1" | grep -o "[^\"]*/$crate-[0-9.]*/src" | sort -u)"
        # The second pattern is for the names that a macro declares.
        symbols="$(sed -En -e 's/^ *pub (fn|static|static mut) (\w+) ?[(:].*/_\2/p' -e 's/.*\b(kSecKeyAlgorithm\w+).*/_\1/p' \
            "$source"/*.rs | sort -u | paste -sd ,)"
        mkdir -p "$folder"
        cat >"$folder/$framework.tbd" <<END
--- !tapi-tbd
tbd-version: 4
targets: [ x86_64-macos, arm64-macos ]
install-name: /System/Library/Frameworks/$framework.framework/Versions/A/$framework
exports:
  - targets: [ x86_64-macos, arm64-macos ]
    symbols: [ $symbols ]
...
END
    done
}

# Prepares for `cargo build --target TARGET`. Linux builds with zig, and other systems with their own tools. zig's builds get
# a separate folder, since they would replace the tests' builds.
use_target() {
    local target="$1"
    use_dist_tools
    use_rust_for "$target"
    # windows.sh has prepared for MinGW.
    [[ "$(uname -s)" == Linux && "$target" != *-windows-gnu ]] || return 0
    use_zig "$target"
    [[ "$target" != *-darwin ]] || use_framework_stubs "$target"
    export CARGO_TARGET_DIR="$CROSS/build" CARGO_INCREMENTAL=0
}
