#!/usr/bin/env bash
# Checks for the system's tools that a command needs. It installs the missing ones if apt-get can, and
# otherwise lists them all.
#   require.sh NAME…    any of: linux rust cc c23 python node java redis clone conda
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"

# lacks DESCRIPTION [DEBIAN_PACKAGES]
lacks() {
    missing+=$'\n'"  - $1${2:+ (Debian: $2)}"
    if [[ -n "${2:-}" ]]; then to_install+=" $2"; else is_installable=; fi
}

check() {
    local python
    case "$1" in
    linux) [[ "$(uname -s)" == Linux ]] || lacks "Linux: the tests read /proc and use its clocks; make demo and make test also run on macOS" ;;
    rust) is_supported_rust cargo || lacks "Rust $OLDEST_RUST or later: run rustup update, or install it from https://rustup.rs" ;;
    cc) cc -E -x c - <<<'#include <stdio.h>' >/dev/null 2>&1 || lacks "a C compiler, as cc" "gcc libc6-dev" ;;
    c23)
        cc -std=c23 -E -x c - <<<'#include <stdio.h>' >/dev/null 2>&1 ||
            lacks "a C compiler that accepts -std=c23, as cc: GCC 16, for example"
        ;;
    clone) git ls-files --error-unmatch Makefile >/dev/null 2>&1 || lacks "git, and a clone of the repository" ;;
    conda) conda_installer >/dev/null || lacks "micromamba, from https://mamba.readthedocs.io" ;;
    redis)
        if [[ -n "${FENCELOCK_REDIS_SERVER:-}" ]]; then
            has "$FENCELOCK_REDIS_SERVER" || lacks "$FENCELOCK_REDIS_SERVER, which FENCELOCK_REDIS_SERVER names"
        else
            has redis-server || lacks "redis-server or valkey-server" redis-server
        fi
        ;;
    python)
        if python="$(find_python 2>/dev/null)"; then
            "$python" -c 'import ensurepip, venv' 2>/dev/null || lacks "the module venv of $python" python3-venv
        else
            lacks "Python 3.15 or later; PYTHON=/path/to/python3 names one"
        fi
        ;;
    node)
        is_at_least 26 v node --version || lacks "Node 26 or later, from https://nodejs.org"
        has npm || lacks "npm, which comes with Node" npm
        ;;
    java)
        is_at_least 25 'javac ' javac --version || lacks "a JDK 25 or later"
        is_at_least 10 'Maven 3\.' mvn --version || lacks "Maven 3.10 or later"
        ;;
    *) fail "usage: require.sh NAME…; $1 is none of: linux rust cc c23 python node java redis clone conda" ;;
    esac
}

check_all() {
    local name
    missing='' to_install='' is_installable=1
    for name in "$@"; do check "$name"; done
}

can_install() {
    has apt-get || return
    [[ "$(id -u)" == 0 ]] || sudo -n true 2>/dev/null || { [[ -n "$is_interactive" ]] && has sudo; }
}

check_all "$@"
if [[ -n "$missing" && -n "$is_installable" ]] && can_install; then
    mkdir -p "$TOOLS"
    # shellcheck disable=SC2086 # One argument for each package.
    (lock "$TOOLS/debian.lock" && debian $to_install) || true
    check_all "$@"
fi
[[ -z "$missing" ]] || fail "this needs the following; install it, and try again:$missing"
