#!/usr/bin/env bash
# Installs the missing tools that parts of the project need for their builds and tests. It does not build fencelock.
#   setup.sh PART…    the parts are the functions `set_up_*` below
# shellcheck disable=SC2317 # The part's name selects the function.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"

install() { scripts/setup/tool.sh "$@" >/dev/null; }

set_up_rust() {
    local how="install it by rustup: https://rustup.rs" version
    version="$(rustc --version 2>/dev/null)" || fail "no Rust compiler found; $how"
    version="${version#rustc 1.}"
    [[ "${version%%.*}" -ge 88 ]] || fail "Rust 1.88 or later is needed, this is 1.$version; $how"
    install gcc
}

# Creates an empty .venv.
set_up_venv() (
    lock "$TOOLS/venv.lock"
    ! "$VENV/bin/python" -m pip --version >/dev/null 2>&1 || return 0
    python="$(find_python)"
    PYTHON="$python" install python3-venv
    say "making .venv"
    quiet "$python" -m venv --clear "$VENV" || fail "could not make .venv"
)

# Installs pytest, the linters and the libraries that tests import into .venv.
set_up_pytest() {
    local list=python/requirements-dev.lock stamp="$VENV/.tools-stamp"
    set_up_venv
    (
        lock "$TOOLS/venv.lock"
        ! cmp -s "$list" "$stamp" || exit 0
        say "installing $list"
        quiet pip_install --require-hashes -r "$list" || fail "pip could not install $list"
        cp "$list" "$stamp"
    )
}

set_up_redis() { install redis-server openssl procps; }
set_up_postgres() { install postgresql pgbouncer; }
set_up_zookeeper() { install default-jdk-headless zookeeper; }
set_up_torture() { install default-jdk-headless maven zookeeper-3.9; }
set_up_kubernetes() { install kubernetes; }
set_up_core() { install valgrind strace nutcracker; }
set_up_c() { install pkg-config libhiredis-dev libsqlite3-dev g++ clang cmake valgrind; }
set_up_cli() { install prometheus prometheus-node-exporter; }
set_up_node() { install nodejs npm runtimes; }
set_up_jvm() { install default-jdk-headless maven; }
set_up_ruby() { install ruby ruby-ffi ruby-activesupport ruby-redis; }

set_up_go() {
    install pkg-config curl
    "$GO" version 2>/dev/null | grep -qE 'go1\.(2[4-9]|[3-9][0-9])' || install go
}

# The ORMs that the manual's examples run with. Django and SQLAlchemy are in .venv.
set_up_orms() {
    set_up_venv
    install ruby ruby-activerecord ruby-pg nodejs npm default-jdk-headless maven node-orms jvm-orms psycopg2
}

# Only `make test-all` and the benchmarks use Rails and Sidekiq.
set_up_rails() {
    install ruby-activerecord ruby-pg ruby-railties ruby-activejob ruby-sidekiq ruby-redis-namespace ruby-bundler puma
}

# `make test-all` checks the language tabs of the site in a browser.
set_up_browser() { install chromium; }

# The tools of each part of scripts/lint/lint.sh.
set_up_lint_docs() { set_up_pytest; }
set_up_lint_shell() { install shellcheck; }
set_up_lint_workflows() { install actionlint shellcheck; }
set_up_lint_c() { install clang-format; }
set_up_lint_python() { set_up_pytest; }
set_up_lint_node() { install nodejs npm; }
set_up_lint_go() { set_up_go; }
set_up_lint_go_systems() { set_up_go; }
set_up_lint_jvm() { install default-jdk-headless maven ktlint checkstyle; }
set_up_lint_macos() { set_up_rust; }

# Ruby's signatures are checked while the gem runs.
set_up_lint_ruby() {
    set_up_rust
    set_up_ruby
    install rubocop
}

set_up_lint_api() {
    set_up_pytest
    set_up_go
    install gcc nodejs npm
}

set_up_lint_rust() {
    set_up_rust
    cargo fmt --version >/dev/null 2>&1 || fail "no rustfmt; run: rustup component add rustfmt"
    cargo clippy --version >/dev/null 2>&1 || fail "no clippy; run: rustup component add clippy"
    has_wasm_target || rustup target add wasm32-unknown-unknown
}

set_up_lint_generated() {
    set_up_rust
    set_up_pytest
}

set_up_all() {
    local part
    for part in rust pytest redis postgres zookeeper kubernetes core c cli node jvm ruby go orms; do "set_up_$part"; done
}

mkdir -p "$TOOLS"
for part in "${@:-all}"; do
    declare -F "set_up_$part" >/dev/null || fail "usage: setup.sh PART…; $part is none of the parts: $(compgen -A function set_up_ | cut -c8- | xargs)"
    "set_up_$part"
done
