#!/usr/bin/env bash
# Loads or runs every musl package in dist/ (or DIST) with musl's own loader. It needs no Alpine, only Debian's musl.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
# shellcheck source=scripts/setup/cross.sh
source scripts/setup/cross.sh
dist="$(realpath "${DIST:-dist}")" cpu="$(uname -m)"
[[ "$cpu" == x86_64 ]] && node_cpu=x64 || node_cpu=arm64
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
export FENCELOCK_URL="file:$work/locks.db"
scripts/setup/tool.sh musl
use_dist_tools
use_zig "$cpu-unknown-linux-musl"
cd "$work"
"$ZIG_CC" -std=c23 -dynamic -Wall -Werror -I"$ROOT/include" "$ROOT/scripts/release/musl_load.c" -o load

# Loads a library. Debian has no Python or Node for musl, so dummy symbols stand in for theirs.
load() {
    readelf --wide --dyn-syms "$2" | awk '$7 == "UND" && $8 ~ /^(_?Py|napi_|uv_)/ { print "char " $8 "[1024];" }' >host.c
    "$ZIG_CC" -shared host.c -o host.so
    printf '%s: ' "$1"
    ./load ./host.so "./$2"
}

run() {
    chmod +x "$2"
    "$2" run a -- echo "$1: has taken a lock"
}

for wheel in "$dist"/fencelock-*-musllinux_*_"$cpu.whl"; do
    rm -rf wheel
    python3 -m zipfile --extract "$wheel" wheel
    load "${wheel##*/}" wheel/fencelock/_native*.so
done
python3 -m zipfile --extract "$dist"/fencelock_cli-*-musllinux_*_"$cpu.whl" command
run "the command's wheel" command/*.data/scripts/fencelock

for package in fencelock{,-cli}; do tar -xzf "$dist/$package-linux-$node_cpu-musl"-*.tgz; done
load "the npm module" package/*.node
run "the command's npm package" package/fencelock

tar -xOf "$dist"/*-"$cpu-linux-musl.gem" data.tar.gz | tar -xz
load "the library of the gem and the jar" lib/fencelock/native/*/*_musl.so

mkdir c
tar -xzf "$dist"/fencelock-c-*-"$cpu-unknown-linux-musl.tar.gz" -C c --strip-components=1
load "the C library" c/lib/libfencelock.so
read -ra static < <(PKG_CONFIG_PATH=c/lib/pkgconfig pkg-config --cflags --libs fencelock-static)
# zig has its own unwinder in place of gcc's.
"$ZIG_CC" "$ROOT/bindings/c/examples/lock.c" "${static[@]}" -lunwind -o static
echo "the static C library: $(./static)" | grep 'with fencing token'
