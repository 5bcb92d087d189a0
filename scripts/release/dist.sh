#!/usr/bin/env bash
# Builds the published packages into dist/: dist.sh [PART…]. Without a part: python node command c common, and static on Linux.
#   python, node, c   the wheel, the npm package with the native module, the archive of the C library
#   command           the program `fencelock`, as a wheel and as an npm package
#   static            the program for any Linux, linked statically with musl, in the archive that bindings/cli/Dockerfile reads
#   gem               the gem, and in dist/native its library, of which scripts/release/jar.sh makes the jar
#   common            what all platforms share: Python's sources, the two npm packages that users name, the crate
# TARGET is the platform, such as x86_64-unknown-linux-musl; FENCELOCK_PROFILE is cargo's profile; DIST is another folder.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
# shellcheck source=scripts/setup/cross.sh
source scripts/setup/cross.sh
target="${TARGET:-$(rustc --print host-tuple)}" dist="${DIST:-$ROOT/dist}" notice=NOTICE-THIRD-PARTY.txt
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-release}"
version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT

lib=lib so=so exe='' policy=pypi
case "$target" in
*-linux-gnu) policy="manylinux_${GLIBC/./_}" ;;
*-linux-musl) policy=musllinux_1_2 ;;
*-apple-darwin)
    so=dylib
    # The C compiler would otherwise build SQLite and ring for the version of macOS that it runs on.
    export MACOSX_DEPLOYMENT_TARGET="${MACOSX_DEPLOYMENT_TARGET:-11.0}"
    ;;
*-windows-*) lib='' so=dll exe=.exe ;;
esac
# The MinGW build is only for tests under wine. Node looks for it under the published MSVC name.
npm_target="${target/windows-gnu/windows-msvc}"

notices() { "${PYTHON:-python3}" scripts/release/notices.py "$1" "$target" >"$2"; }

# Runs a script that lays out npm packages, and packs them.
npm_packages() {
    local package
    node "$1" "$(mktemp -d "$work/npm.XXXXXX")" "${@:2}" | while read -r package; do
        npm pack --silent --pack-destination "$dist" "$package" >/dev/null
    done
}

# Builds the wheel of a crate in a folder. maturin packs the files there whose names begin with LICENSE or NOTICE.
wheel() {
    notices "$1" "$work/$notice"
    cp "$work/$notice" "$2"
    local status=0
    (cd "$2" && maturin build --quiet --locked --profile "$FENCELOCK_PROFILE" --target "$target" \
        --compatibility "$policy" --auditwheel check --out "$dist") || status="$?"
    rm "$2/$notice"
    return "$status"
}

dist_python() { wheel fencelock-python python; }

dist_node() {
    cargo build --quiet --locked --profile "$FENCELOCK_PROFILE" --target "$target" -p fencelock-node
    notices fencelock-node "$work/$notice"
    npm_packages node/scripts/platform.mjs "$npm_target" "$built/${lib}fencelock_node.$so" "$work/$notice"
}

dist_command() {
    wheel fencelock-cli bindings/cli
    npm_packages bindings/cli/npm/packages.mjs "$npm_target" "$built/fencelock$exe" "$work/$notice"
}

dist_static() {
    local cpu="${target%%-*}" files="$work/static"
    # The flags apply only to the program, so its dependencies are those of the other packages for musl. zig links its own
    # musl, so Rust must not add its start files.
    cargo rustc --quiet --locked --profile "$FENCELOCK_PROFILE" --target "$target" -p fencelock-cli --bin fencelock -- \
        -C target-feature=+crt-static -C link-self-contained=no
    mkdir "$files"
    cp "$built/fencelock" LICENSE-* "$files"
    notices fencelock-cli "$files/$notice"
    { printf '\n\nmusl\n\n' && cat "${CARGO_ZIGBUILD_ZIG_PATH%/*}/lib/libc/musl/COPYRIGHT"; } >>"$files/$notice"
    # The archive has Docker's name for the processor, and any user of a container may run the program.
    cpu="${cpu/x86_64/amd64}" cpu="${cpu/aarch64/arm64}"
    (cd "$files" && tar --owner=0 --group=0 --mode=a+rX -czf "$dist/fencelock-static-$version-linux-$cpu.tar.gz" -- *)
}

dist_c() {
    local name="fencelock-c-$version-$target"
    if [[ "$target" == *-linux-* ]]; then
        CARGO_BUILD_TARGET="$target" DESTDIR="$work" PREFIX="/$name" scripts/install/c-library.sh
        # Make the pkg-config files relocatable, since users unpack the archive anywhere.
        # shellcheck disable=SC2016 # these are pkg-config's variables
        sed -i -e 's|^prefix=.*|prefix=${pcfiledir}/../..|' -e "s|/$name|\${prefix}|" "$work/$name"/lib/pkgconfig/*.pc
    else
        cargo rustc --quiet --locked --profile "$FENCELOCK_PROFILE" --target "$target" -p fencelock-c --lib --crate-type cdylib
        mkdir -p "$work/$name"/{lib,include}
        cp include/fencelock.h{,pp} "$work/$name/include"
        case "$target" in
        *-darwin) cp "$built/libfencelock_c.dylib" "$work/$name/lib/libfencelock.dylib" ;;
        *-msvc) cp "$built"/fencelock_c.dll{,.lib} "$work/$name/lib" ;;
        *-gnu) cp "$built"/{fencelock_c.dll,libfencelock_c.dll.a} "$work/$name/lib" ;;
        esac
    fi
    cp LICENSE-* "$work/$name"
    notices fencelock-c "$work/$name/$notice"
    local owner=(--owner=0 --group=0)
    [[ "$(uname -s)" != Darwin ]] || owner=(--uid 0 --gid 0)
    tar "${owner[@]}" -czf - -C "$work" "$name" >"$dist/$name.tar.gz"
}

dist_gem() {
    command -v gem >/dev/null || fail "Ruby is missing; on Debian: apt install ruby ruby-ffi"
    local gem="$work/gem" platform="${target%%-*}-linux"
    case "$target" in
    *-musl) platform+=-musl ;;
    *-darwin) platform="${platform/%linux/darwin}" platform="${platform/aarch64/arm64}" ;;
    esac
    cp -R bindings/ruby "$gem"
    rm -rf "$gem/lib/fencelock/native"
    CARGO_BUILD_TARGET="$target" bindings/uniffi/build.sh "$FENCELOCK_PROFILE" "$gem/lib/fencelock/native"
    cp -R "$gem/lib/fencelock/native" "$dist"
    cp LICENSE-* "$gem"
    notices fencelock-uniffi "$gem/$notice"
    # Until the repository's address is set, the gem has no home page, of which RubyGems warns.
    local strict=--strict
    grep -q spec.homepage "$gem/fencelock.gemspec" || strict=--silent
    (cd "$gem" && FENCELOCK_GEM_PLATFORM="$platform" gem build "$strict" fencelock.gemspec >/dev/null)
    mv "$gem"/*.gem "$dist"
}

dist_common() {
    (cd python && maturin sdist --out "$dist")
    (cd bindings/cli && maturin sdist --out "$dist")
    scripts/build/node.sh lib
    # Pack only the main package: the layout may also have one for a module that `make build-node` left behind.
    node node/scripts/platform.mjs "$work/main" >/dev/null
    npm pack --silent --pack-destination "$dist" "$work/main/fencelock" >/dev/null
    npm_packages bindings/cli/npm/packages.mjs
    # No verification here, because scripts/release/test-sources.sh builds the packaged crate.
    cargo package --quiet --locked --allow-dirty --no-verify -p fencelock
    cp "$CARGO_TARGET_DIR/package/fencelock-$version.crate" "$dist"
}

if [[ $# == 0 ]]; then
    set -- python node command c common
    [[ "$target" != *-linux-* ]] || set -- "$@" static
fi
for part; do declare -F "dist_$part" >/dev/null || fail "there is no part $part; the top of $0 lists them"; done
[[ " $* " != *" static "* || "$(uname -s) $target" == Linux*-linux-* ]] || fail "the part static is built on Linux, for Linux"
mkdir -p "$dist"
dist="$(cd "$dist" && pwd)"
for part; do
    (
        # A static glibc would still load libraries to resolve a host name.
        [[ "$part" != static ]] || target="${target%%-*}-unknown-linux-musl"
        use_target "$target"
        built="$CARGO_TARGET_DIR/$target/${FENCELOCK_PROFILE/#dev/debug}"
        say "$part for $target"
        "dist_$part"
    )
done
(cd "$dist" && du -h -- *.*)
