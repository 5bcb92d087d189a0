#!/usr/bin/env bash
# Installs the missing tools that parts of the project need for their builds and tests. It does not build fencelock.
#   setup.sh PART…    the parts are the functions `set_up_*` below
# shellcheck disable=SC2317 # The part's name selects the function.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"

install() { scripts/setup/tool.sh "$@" >/dev/null; }

set_up_rust() { scripts/setup/require.sh rust cc; }

# Creates an empty .venv.
set_up_venv() (
    lock "$TOOLS/venv.lock"
    ! "$VENV/bin/python" -m pip --version >/dev/null 2>&1 || return 0
    scripts/setup/require.sh python
    python="$(find_python)"
    say "making .venv"
    quiet "$python" -m venv --clear "$VENV" || fail "could not make .venv"
)

# install_locked NAME REGEX: installs the packages of the lock file whose names match into .venv.
install_locked() (
    list="$VENV/$1.lock"
    set_up_venv
    lock "$TOOLS/venv.lock"
    awk -v names="^($2)==" '/^[a-z]/ { is_wanted = $0 ~ names } is_wanted' python/requirements-dev.lock >"$list"
    ! cmp -s "$list" "$list.installed" || exit 0
    say "installing $1 from python/requirements-dev.lock"
    # The list is complete. If pip 23.2 resolves it, an extra such as `coverage[toml]` gets the newest version, without a hash.
    quiet pip_install --no-compile --no-deps --require-hashes -r "$list" || fail "pip could not install $list"
    cp "$list" "$list.installed"
)

# What `make test` imports, with its dependencies.
set_up_pytest() { install_locked pytest 'pytest|pytest-xdist|execnet|iniconfig|packaging|pluggy|pygments|redis|async-timeout|hiredis|uvloop'; }
# The linters, and the frameworks that the other tests import.
set_up_python() { install_locked everything '.*'; }

# Installs node/node_modules if package-lock.json has changed.
set_up_node() (
    scripts/setup/require.sh node
    lock "$TOOLS/node.lock"
    cd node
    ! cmp -s package-lock.json node_modules/.stamp || exit 0
    say "installing node/package-lock.json (npm ci)"
    quiet npm ci --ignore-scripts --no-audit --no-fund || fail "npm ci failed in node/"
    cp package-lock.json node_modules/.stamp
)

set_up_redis() { scripts/setup/require.sh redis; }
set_up_postgres() { install postgresql pgbouncer; }
set_up_zookeeper() { set_up_jvm && install zookeeper; }
set_up_torture() { set_up_jvm && install zookeeper-3.9; }
set_up_kubernetes() { install kubernetes; }
set_up_core() { install nutcracker openssl procps redis-tools strace; }
set_up_c() { install pkg-config libhiredis-dev libsqlite3-dev g++ clang-22 cmake meson ninja-build valgrind; }
set_up_cli() { install prometheus prometheus-node-exporter; }
set_up_runtimes() { scripts/setup/require.sh node && install runtimes; }
set_up_jvm() { scripts/setup/require.sh java; }
set_up_ruby() { install ruby ruby-ffi ruby-activesupport ruby-redis; }

set_up_go() {
    install pkg-config curl
    is_at_least 27 'go1\.' "$GO" version || install go
}

# The ORMs that the manual's examples run with. Django and SQLAlchemy are in .venv.
set_up_orms() {
    set_up_venv
    scripts/setup/require.sh node
    set_up_jvm
    install ruby ruby-activerecord ruby-pg node-orms jvm-orms psycopg2
}

set_up_rails() {
    install ruby-activerecord ruby-pg ruby-railties ruby-activejob ruby-sidekiq ruby-redis-namespace ruby-bundler puma \
        newer-gems newer-rails
}

# `make release-check` checks the language tabs and the search of the site in a browser.
set_up_browser() { install chromium; }

# The tools of each part of scripts/lint/lint.sh.
set_up_format_c() { install clang-format-22; }
set_up_format_python() { install_locked ruff ruff; }
set_up_format_node() { set_up_node; }
set_up_format_go() { set_up_go; }
set_up_format_jvm() { set_up_jvm && install ktlint; }
set_up_format_ruby() { install ruby rubocop; }
set_up_format_generated() { set_up_rust; }
set_up_lint_c() { scripts/setup/require.sh python; }
set_up_lint_docs() { set_up_python; }
set_up_lint_reference() { set_up_python; }
set_up_lint_shell() { install shellcheck; }
set_up_lint_workflows() { install actionlint shellcheck; }
set_up_lint_python() { set_up_python; }
set_up_lint_node() { set_up_node; }
set_up_lint_go() { set_up_go; }
set_up_lint_jvm() { set_up_jvm && install checkstyle; }

# Ruby's signatures are checked while the gem runs.
set_up_lint_ruby() {
    set_up_rust
    set_up_ruby
}

set_up_format_rust() {
    set_up_rust
    cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
}

set_up_lint_rust() {
    set_up_rust
    cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
    use_rust_for wasm32-unknown-unknown
}

set_up_all() {
    local part
    for part in rust python redis postgres zookeeper kubernetes core c cli node runtimes jvm ruby go; do "set_up_$part"; done
}

mkdir -p "$TOOLS"
for part in "${@:-all}"; do
    declare -F "set_up_$part" >/dev/null || fail "usage: setup.sh PART…; $part is none of the parts: $(compgen -A function set_up_ | cut -c8- | xargs)"
    "set_up_$part"
done
