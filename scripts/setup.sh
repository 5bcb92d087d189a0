#!/usr/bin/env bash
# Sets up what the other scripts need, as far as it is missing; quick when nothing is.
# setup.sh demo: what `make demo` needs.  setup.sh lint: the tools that check and format, and nothing built by cargo.
# setup.sh fmt: the same, with current declarations for Node.  setup.sh all: what tests and bench need as well.
# setup.sh rust: only what cargo needs.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/common.sh"
scope="${1:-all}"
# Tests take the profile of cargo's own tests, with its assertions. `make bench` wants what is published.
[[ "$scope" != demo ]] || FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-quick}"
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"

# --- Debian packages ---------------------------------------------------------------------------

find_missing_packages() {
    missing=()
    need() { "${@:2}" >/dev/null 2>&1 || missing+=("$1"); }
    need gcc command -v cc
    [[ "$scope" != rust ]] || return 0
    if [[ "$scope" != demo ]]; then
        need clang-format command -v clang-format
        need shellcheck command -v shellcheck
        need rubocop command -v rubocop
        # Debian's is new enough from its 13th version on; build-node.sh tells if it is not.
        need nodejs command -v node
        need npm command -v npm
    fi
    # The demo locks in a file, or on a server of the caller's.
    if [[ "$scope" == all ]]; then
        need redis-server command -v "${FENCELOCK_REDIS_SERVER:-redis-server}"
        need pkg-config command -v pkg-config
        need libhiredis-dev test -e /usr/include/hiredis/hiredis.h
        need g++ command -v g++
        need clang command -v clang++
        need cmake command -v cmake
        need valgrind command -v valgrind
        need strace command -v strace
        need procps command -v pgrep
        need default-jdk-headless command -v javac
        need maven command -v mvn
        need openssl command -v openssl
        need ruby command -v ruby
        need ruby-ffi ruby -rffi -e ''
        need ruby-activesupport ruby -ractive_support -e ''
        need ruby-redis ruby -rredis -e ''
        need zookeeper test -e /usr/share/java/zookeeper.jar
        need postgresql compgen -G "${FENCELOCK_POSTGRES_BIN:-/usr/lib/postgresql/*/bin}/postgres"
        need prometheus command -v promtool
        need prometheus-node-exporter command -v prometheus-node-exporter
        need pgbouncer env PATH="$PATH:/usr/sbin" pgbouncer --version
        # Only `make test-all` and the benchmarks use Rails and Sidekiq.
        if [[ "$FENCELOCK_PROFILE" == release ]]; then
            need ruby-activerecord ruby -ractive_record -e ''
            need ruby-pg ruby -rpg -e ''
            need ruby-railties ruby -rrails/version -e ''
            need ruby-activejob ruby -ractive_job/version -e ''
            need ruby-sidekiq ruby -rsidekiq/version -e ''
            need ruby-redis-namespace ruby -rredis/namespace -e ''
            need ruby-bundler command -v bundle
            need puma command -v puma
        fi
        need libsqlite3-dev test -e /usr/include/sqlite3.h
    fi
    # Debian splits the standard library's venv from its own python3.
    need python3-venv "$python" -c 'import ensurepip, venv'
}

install_packages() {
    debian "${missing[@]}"
    # No packaged server is to start at the next boot.
    local server
    for server in redis-server postgresql pgbouncer prometheus prometheus-node-exporter; do
        if [[ " ${missing[*]} " == *" $server "* ]] && command -v systemctl >/dev/null; then
            as_root systemctl disable "$server" >/dev/null 2>&1 || true
        fi
    done
}

# --- toolchains --------------------------------------------------------------------------------

find_python() {
    local candidate
    for candidate in "${PYTHON:-python3}" python3.14 python3.13 python3.12 python3.11; do
        if "$candidate" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
            python="$candidate"
            return
        fi
    done
    fail "no Python 3.11 or later found; install one, or name it: PYTHON=/path/to/python3 make …"
}

check_rust() {
    local how="install it by rustup: https://rustup.rs" version
    version="$(rustc --version 2>/dev/null)" || fail "no Rust compiler found; $how"
    version="${version#rustc 1.}"
    [[ "${version%%.*}" -ge 88 ]] || fail "Rust 1.88 or later is needed, this is 1.$version; $how"
    [[ "$scope" != demo ]] || return 0
    cargo fmt --version >/dev/null 2>&1 || fail "no rustfmt; run: rustup component add rustfmt"
    cargo clippy --version >/dev/null 2>&1 || fail "no clippy; run: rustup component add clippy"
    # What the WebAssembly module is checked and built for. Everything else goes without.
    has_wasm_target || rustup target add wasm32-unknown-unknown ||
        say "no Rust for wasm32-unknown-unknown: lint won't check the WebAssembly module"
}

# --- the virtual environment -------------------------------------------------------------------

make_venv() {
    "$VENV/bin/python" -m pip --version >/dev/null 2>&1 && return
    say "making .venv"
    quiet "$python" -m venv --clear "$VENV" || fail "could not make .venv"
}

pip_install() {
    "$VENV/bin/python" -m pip --disable-pip-version-check --no-input install "$@"
}

# Installs the tools for development when their list has changed: those of the list as
# `supply-chain.sh lock` has locked them.
install_tools() {
    local list=python/requirements-dev.lock stamp="$VENV/.tools-stamp"
    cmp -s "$list" "$stamp" && return
    say "installing $list"
    quiet pip_install --require-hashes -r "$list" || fail "pip could not install $list"
    cp "$list" "$stamp"
}

# What the Python package is built from, as one line.
package_fingerprint() {
    {
        "$VENV/bin/python" --version
        rustc --version
        find Cargo.toml Cargo.lock core/Cargo.toml core/src bindings/bridge python \
            \( -name target -o -name tests -o -name __pycache__ -o -name '.*' \) -prune -o \
            -type f ! -name '*.so' ! -name '*.pyc' -print0 | sort -z | xargs -0 sha256sum
    } | sha256sum
}

# Builds and installs the package by a profile, and tells which crate is compiled: it takes minutes.
build_package() {
    local log
    log="$(mktemp)"
    # The target that the Node package and the demo are built for, too: what all use is built once.
    CARGO_BUILD_TARGET="$(rustc --print host-tuple)" MATURIN_PEP517_ARGS="--profile $1" \
        pip_install --verbose ./python 2>&1 | tee "$log" |
        sed --unbuffered -n 's/^ *Compiling \([^ ]* [^ ]*\).*/    \1/p' || {
        cat "$log" >&2
        fail "pip install ./python failed"
    }
    rm -f "$log"
}

# Installs the package as its users do, when what it is built from has changed. FENCELOCK_PROFILE says how cargo
# builds it; what was built as release serves for everything.
install_package() {
    local stamp="$VENV/.package-stamp" now
    now="$(package_fingerprint)"
    # A development install (maturin develop) has replaced ours if the folder is not there.
    if compgen -G "$VENV/lib/python3*/site-packages/fencelock/*.so" >/dev/null; then
        [[ "$(cat "$stamp" 2>/dev/null)" != "release $now" ]] || return 0
        [[ "$(cat "$stamp" 2>/dev/null)" != "$FENCELOCK_PROFILE $now" ]] || return 0
    fi
    say "building and installing the Python package (pip install ./python)"
    rm -f "$stamp"
    build_package "$FENCELOCK_PROFILE"
    echo "$FENCELOCK_PROFILE $now" >"$stamp"
}

# What Java, Kotlin, Ruby and Go are tested with: their packages on a native library, and the drivers. Curator's own lock stands in one line with ours in the tests.
build_other_languages() {
    scripts/build-go.sh
    scripts/runtimes.sh
    bindings/uniffi/build.sh "$FENCELOCK_PROFILE" bindings/ruby/lib/fencelock/native
    scripts/build-jvm.sh
}

find_python
check_rust
find_missing_packages
[[ ${#missing[@]} == 0 ]] || install_packages
[[ "$scope" != rust ]] || exit 0
make_venv
[[ "$scope" == demo ]] || install_tools
if [[ "$scope" == lint || "$scope" == fmt ]]; then
    # The build of Node's native module writes its declarations, which TypeScript may already rely on.
    [[ "$scope" == lint ]] || (cd node && is_current sources.sha256) || scripts/build-node.sh
    # Types are checked against what TypeScript declares.
    scripts/build-node.sh lib
    scripts/install-go.sh
    exit
fi
install_package
[[ "$scope" != all ]] || scripts/build-node.sh
[[ "$scope" != all ]] || build_other_languages
