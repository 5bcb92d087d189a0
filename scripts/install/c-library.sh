#!/usr/bin/env bash
# Builds the C library and installs it. PREFIX (/usr/local), DESTDIR and LIBDIR say where.
#   c-library.sh --with-command    also the program `fencelock`; this is `make install`
#   c-library.sh --build           only builds
# FENCELOCK_PROFILE is cargo's profile. CARGO_BUILD_TARGET is another Linux to build for (scripts/release/dist.sh).
# FENCELOCK_PREBUILT is a folder in which cargo has built everything already.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
prefix="${PREFIX:-/usr/local}"
libdir="${LIBDIR:-$prefix/lib}"
includedir="$prefix/include"
profile=release
[[ "${1:-}" != --with-command ]] || profile=source
profile="${FENCELOCK_PROFILE:-$profile}"
to="${DESTDIR:-}"
source=bindings/c

[[ "$(uname -s)" == Linux ]] || fail "make install needs Linux; elsewhere scripts/release/dist.sh c makes an archive of the library"
[[ "$prefix" == /* && "$libdir" == "${prefix%/}"/* && "${libdir#"${prefix%/}"}/" != */../* ]] ||
    fail "PREFIX must be an absolute path, and LIBDIR below it"
[[ -n "${FENCELOCK_PREBUILT:-}" ]] || is_supported_rust rustc || scripts/setup/require.sh rust cc
for tool in cargo cc ld objcopy; do
    has "$tool" || fail "$tool is missing; install gcc, binutils and rustup"
done

# Name the target, as the Python and Node builds do, so that all share compiled dependencies.
target="${CARGO_BUILD_TARGET:-$(rustc --print host-tuple)}"
built="${FENCELOCK_PREBUILT:-$CARGO_TARGET_DIR/$target/${profile/#dev/debug}}"
options=(--locked --profile "$profile" --target "$target" -p fencelock-c)
if [[ -n "${FENCELOCK_PREBUILT:-}" ]]; then
    :
elif [[ "${1:-}" == --with-command ]]; then
    # The command turns on more features of the core's dependencies, so a second call of cargo would compile the core again.
    cargo build "${options[@]}" -p fencelock-cli
else
    # Building an rlib as well would disable link-time optimization, which only the release profile uses.
    [[ "$profile" != release ]] || options+=(--crate-type "cdylib,staticlib")
    cargo rustc --quiet --lib "${options[@]}"
fi
[[ "${1:-}" != --build ]] || exit 0
version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)"
abi="$(sed -n 's/^#define FENCELOCK_ABI_VERSION //p' include/fencelock.h)"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
# Ask rustc which system libraries a static Rust library needs.
: >"$work/empty.rs"
private_libs="$(rustc --crate-type staticlib --print native-static-libs --target "$target" -C target-feature=-crt-static \
    --out-dir "$work" "$work/empty.rs" 2>&1 | sed -n 's/^note: native-static-libs: //p')"
[[ -n "$private_libs" ]] || fail "rustc did not print the system libraries that a static library needs"

# The static library is one object that exports only our functions. Its other symbols (Rust's standard
# library, bundled C code) could clash with another copy in the same program.
object="$built/fencelock.o"
if [[ "$built/libfencelock_c.a" -nt "$object" || "$source/symbols.txt" -nt "$object" || "$ROOT/scripts/install/c-library.sh" -nt "$object" ]]; then
    ld -r --force-group-allocation -o "$work/whole.o" --whole-archive "$built/libfencelock_c.a"
    # Remove the embedded LLVM bitcode, which would confuse tools of another LLVM version.
    objcopy --strip-debug --remove-section=.llvmbc --remove-section=.llvmcmd \
        --keep-global-symbols="$source/symbols.txt" "$work/whole.o" "$object.$$"
    mv "$object.$$" "$object"
fi
ar rcsD "$work/libfencelock.a" "$object"
objcopy --strip-debug "$built/libfencelock_c.so" "$work/libfencelock.so"

# One `../` for each folder of LIBDIR below PREFIX.
up="$(tr / '\n' <<<"${libdir#"$prefix"}" | awk '$0 != "" && $0 != "." { printf "../" }')"
fill() {
    sed -e "s|@PREFIX@|$prefix|g" -e "s|@LIBDIR@|$libdir|g" -e "s|@INCLUDEDIR@|$includedir|g" \
        -e "s|@VERSION@|$version|g" -e "s|@MAJOR_MINOR@|${version%.*}|g" -e "s|@ABI@|$abi|g" \
        -e "s|@INCLUDE_FROM_LIB@|${up}include|g" \
        -e "s|@PRIVATE_LIBS@|$private_libs|g" \
        -e "s|@LINK_LIBRARIES@|$link_libraries|g" -e "s|@LINK_OPTIONS@|$link_options|g" \
        "$source/install/$1.in" >"$work/$1"
}
# Link libgcc statically, for programs that must run with only libc.
private_libs="${private_libs//-lgcc_s/-static-libgcc}"
# CMake's file has the libraries and the other options in two lists. Meson, which also reads it, takes each item for one name.
link_libraries="$(tr ' ' '\n' <<<"$private_libs" | sed -n '/^-l/p' | paste -sd ';')"
link_options="$(tr ' ' '\n' <<<"$private_libs" | sed '/^-l/d' | paste -sd ';')"
for file in fencelock{,-static}.pc fencelock-config{,-version}.cmake; do fill "$file"; done

install -d "$to$libdir/pkgconfig" "$to$libdir/cmake/fencelock" "$to$includedir" "$to$prefix/share/fencelock"
install -m 755 "$work/libfencelock.so" "$to$libdir/libfencelock.so.$version"
ln -sfn "libfencelock.so.$version" "$to$libdir/libfencelock.so.$abi"
ln -sfn "libfencelock.so.$abi" "$to$libdir/libfencelock.so"
install -m 644 "$work/libfencelock.a" "$to$libdir/"
install -m 644 "$work"/fencelock*.pc "$to$libdir/pkgconfig/"
install -m 644 "$work"/fencelock-config*.cmake "$to$libdir/cmake/fencelock/"
install -m 644 include/fencelock.h include/fencelock.hpp "$to$includedir/"
install -m 644 "$source"/install/{tsan,valgrind}.supp "$to$prefix/share/fencelock/"
say "fencelock $version is in $to$prefix"
[[ "${1:-}" != --with-command ]] || scripts/install/command.sh "$built/fencelock"
