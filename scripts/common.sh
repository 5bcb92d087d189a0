# Paths and functions that the other scripts share. They source this file.
# What `make demo` and `make test` call must work with bash 3.2, and without GNU's tools.
# shellcheck shell=bash

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
cd "$ROOT" || exit
# shellcheck disable=SC2034 # Used by the scripts that source this file.
VENV="${FENCELOCK_VENV:-$ROOT/.venv}"
# All cargo builds share one folder, including those that pip starts through maturin.
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$ROOT/target}"
TOOLS="$CARGO_TARGET_DIR/tools"
# A virtual environment or import path of the caller's must not leak into ours.
unset VIRTUAL_ENV PYTHONPATH PYTHONHOME

has() { command -v "$1" >/dev/null; }
# is_at_least NUMBER PREFIX COMMAND…: compares the number that follows PREFIX in the output of COMMAND.
is_at_least() { [[ "$("${@:3}" 2>/dev/null)" =~ $2([0-9]+) && "${BASH_REMATCH[1]}" -ge "$1" ]]; }
OLDEST_RUST=
[[ ! "$(<"$ROOT/Cargo.toml")" =~ rust-version\ =\ \"(1\.[0-9]+) ]] || OLDEST_RUST="${BASH_REMATCH[1]}"
is_supported_rust() { is_at_least "${OLDEST_RUST#1.}" "$1 1\\." "$1" --version; }

# A shell that was opened before rustup ran lacks its folder, and may find the system's older Rust.
rustup_bin="${CARGO_HOME:-$HOME/.cargo}/bin"
if [[ ":$PATH:" != *":$rustup_bin:"* ]]; then
    if is_supported_rust cargo; then PATH="$PATH:$rustup_bin"; else PATH="$rustup_bin:$PATH"; fi
fi
has redis-server || ! has "${FENCELOCK_REDIS_SERVER:-valkey-server}" || PATH="$PATH:$ROOT/conformance/testserver/valkey"

# In CI, a hanging command must fail by a timeout. At a terminal, the user can press Ctrl-C instead.
is_interactive=
[[ ! -t 0 ]] || is_interactive=1

# limited SECONDS COMMAND…: runs a command with a timeout, except at a terminal.
limited() {
    if [[ -n "$is_interactive" ]]; then "${@:2}"; else timeout -k 10 "$@"; fi
}

say() { printf '== %s\n' "$*"; }
fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# Runs a command silently; shows its output if it fails.
quiet() {
    local output
    output="$("$@" 2>&1)" && return
    echo "$output" >&2
    return 1
}

as_root() {
    if [[ "$(id -u)" == 0 ]]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        fail "this needs root or sudo: $*"
    fi
}

# Installs Debian packages.
debian() {
    command -v apt-get >/dev/null || fail "please install these (Debian's names) and try again: $*"
    say "installing Debian packages: $*" >&2
    # Keep Debian from starting a packaged server on its usual port; the tests start private ones.
    local policy=/usr/sbin/policy-rc.d wrote_policy='' status=0
    if [[ ! -e "$policy" ]]; then
        printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
        as_root chmod 755 "$policy"
        wrote_policy=yes
    fi
    local apt=(quiet as_root env DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300)
    local install=("${apt[@]}" install -y --no-install-recommends "$@")
    # The package lists may be missing or old. Update them only if the first attempt fails.
    "${install[@]}" 2>/dev/null || { "${apt[@]}" update && "${install[@]}"; } || status=1
    [[ -z "$wrote_policy" ]] || as_root rm -f "$policy"
    [[ "$status" == 0 ]] || fail "apt-get could not install $*"
    # Also keep packaged servers from starting at the next boot.
    local server
    for server in redis-server nutcracker postgresql pgbouncer prometheus prometheus-node-exporter; do
        [[ " $* " != *" $server "* ]] || as_root systemctl disable "$server" >/dev/null 2>&1 || true
    done
}

# Prints the program that installs from conda-forge, and fails if there is none.
conda_installer() { command -v micromamba || command -v mamba || command -v conda; }

# Installs packages of conda-forge into a folder, unless they are there: conda_forge FOLDER [OPTION…] PACKAGE…
conda_forge() {
    # The history gets its first entry when an installation is complete.
    [[ ! -s "$1/conda-meta/history" ]] || return 0
    local installer
    installer="$(conda_installer)" || fail "micromamba is missing, which installs ${*:2}:" \
        https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html
    # Two installations at once would read each other's half-written index in the shared cache.
    mkdir -p "$TOOLS"
    (lock "$TOOLS/conda.lock" && "$installer" create --yes --quiet --prefix "$1" --channel conda-forge "${@:2}" >&2) ||
        fail "$installer could not install ${*:2}"
}

# The Go toolchain, and the location of the C library that Go's tests link.
export GO="$TOOLS/go/bin/go"
[[ -x "$GO" ]] || GO=go
export PKG_CONFIG_PATH="$CARGO_TARGET_DIR/installed/lib/pkgconfig${PKG_CONFIG_PATH:+:$PKG_CONFIG_PATH}"

# Installs a tool if it is missing, and prints its folder.
tool_folder() { "$ROOT/scripts/setup/tool.sh" "$1"; }

# Holds an exclusive lock on a file until the calling shell exits. macOS has no flock, and sets nothing up in parallel.
lock() {
    exec 9>"$1"
    ! command -v flock >/dev/null || flock 9
}

# Prints the name of a Python 3.15 or later.
find_python() {
    local candidate
    for candidate in "${PYTHON:-python3}" python3.15; do
        if "$candidate" -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; then
            echo "$candidate"
            return
        fi
    done
    fail "no Python 3.15 or later found; install one, or name it: PYTHON=/path/to/python3 make …"
}

pip_install() { "$VENV/bin/python" -m pip --disable-pip-version-check --no-input install "$@"; }

# Reports a check that can't run on this machine. In CI that is a failure.
cannot_run() {
    [[ -z "${CI:-}" ]] || fail "could not run: $*"
    echo "NOT RUN: $*"
}

# Succeeds if the files in a checksum list are unchanged. Slow generated files are committed with such a list of their
# sources.
is_current() { sha256 -c "$1" >/dev/null 2>&1; }
sha256_command=(sha256sum)
has sha256sum || sha256_command=(shasum -a 256)
sha256() { "${sha256_command[@]}" "$@"; }

# Prints a checksum of each file that `find` selects by these arguments, in a fixed order.
checksums() { find "$@" -type f -exec "${sha256_command[@]}" {} + | LC_ALL=C sort; }

# Builds a native library for another language, with the profile FENCELOCK_PROFILE. All such builds name the target, so
# that they share compiled dependencies. Test runs build all libraries at once, and name their folder in FENCELOCK_PREBUILT.
cargo_native() {
    [[ -n "${FENCELOCK_PREBUILT:-}" ]] ||
        cargo build --quiet --locked --profile "$FENCELOCK_PROFILE" --target "$(rustc --print host-tuple)" "$@"
}
native_folder() { echo "${FENCELOCK_PREBUILT:-$CARGO_TARGET_DIR/$(rustc --print host-tuple)/${FENCELOCK_PROFILE/#dev/debug}}"; }

# Installs Rust's standard library for a target, if it is missing.
use_rust_for() {
    [[ -d "$(rustc --print sysroot)/lib/rustlib/$1" ]] || rustup target add "$1" >&2 ||
        fail "no Rust for $1; run: rustup target add $1"
}

# Makes Go relink when the C library has changed, which its build cache does not notice.
have_go_link_anew() {
    GOFLAGS="-ldflags=-X=main.library=$(stat -c %Y "$CARGO_TARGET_DIR/installed/lib/libfencelock.a")"
    export GOFLAGS
}

# Vets the Go packages below this folder, except the module's translation: it is generated, and has over 500,000 lines.
vet_go() {
    local packages
    mapfile -t packages < <("$GO" list "$@" ./... | grep -Ev '/internal/module(/|$)')
    "$GO" vet "$@" "${packages[@]}"
}

# Prints the folder of our jars in a Maven repository. scripts/release/repository.py can change their group.
maven_group_folder() { sed -n 's|^  <groupId>\(.*\)</groupId>|\1|p' "$ROOT/bindings/jvm/pom.xml" | tr . /; }

# Maven exits before HotSpot's optimising compiler would pay off.
export MAVEN_OPTS="${MAVEN_OPTS:--XX:TieredStopAtLevel=1 -XX:+UseSerialGC}"
