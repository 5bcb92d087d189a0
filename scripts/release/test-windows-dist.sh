#!/usr/bin/env bash
# Builds the packages for Windows with MinGW, installs them under wine as users do, and runs the pages' examples. It prints
# what test-dist.sh prints. FENCELOCK_PROFILE is cargo's profile, by default release.
set -euo pipefail
# shellcheck source=scripts/setup/windows.sh
source "scripts/setup/windows.sh"
dist="$WINDOWS/dist"
rm -rf "$dist"
windows_install_libnode
TARGET="$WINDOWS_TARGET" DIST="$dist" windows_rust_env scripts/release/dist.sh python node command c
# These two packages are the same on all platforms.
scripts/build/node.sh lib
{
    node node/scripts/platform.mjs "$dist/common" | grep '/fencelock$'
    node bindings/cli/npm/packages.mjs "$dist/common"
} | xargs -d '\n' npm pack --silent --pack-destination "$dist" >/dev/null

# shellcheck source=scripts/release/first_lock.sh
source scripts/release/first_lock.sh
unset PYTHONDONTWRITEBYTECODE
export FENCELOCK_MODULE=native

# Runs a program of the virtual environment. Like Python, it needs a pipe for its output.
in_venv() { windows_run "venv/Scripts/$1.exe" "${@:2}" </dev/null 2>&1 | cat; }
pip_install() { in_venv python -m pip install --quiet --no-index "$1"; }
python_lock() { pip_install "$1" && in_venv python -W error example.py; }
pip_command_lock() { pip_install "$1" && in_venv fencelock run a -- cmd /c ver; }

# Installs an npm package and the one of Windows into the project of the same name.
npm_install() {
    # npm is plain JavaScript, so Linux's copy runs on Node for Windows.
    cd "$1" && windows_node "Z:$(realpath "$(command -v npm)")" install --silent --offline --no-audit --no-fund \
        --omit=optional --cache ../npm-cache "Z:$dist/$1"-{,windows-x64-}"$version.tgz"
}
node_lock() (npm_install fencelock && windows_node example.mjs)
npm_command_lock() (npm_install fencelock-cli && windows_node node_modules/fencelock-cli/fencelock.mjs run a -- cmd /c ver)

c_lock() {
    tar -xzf "$1" -C c --strip-components=1 &&
        x86_64-w64-mingw32-gcc -Wall -Werror "$ROOT/bindings/c/examples/lock.c" -o lock.exe -Ic/include -Lc/lib -lfencelock_c &&
        cp c/lib/*.dll . && windows_run lock.exe
}

if windows_has_python; then
    windows_python -m venv venv
    example python README.md example.py
    first_lock Python python_lock "Z:$(echo "$dist"/fencelock-*.whl)"
    sizes Python venv/Lib/site-packages/fencelock "$dist"/fencelock-*.whl
    first_lock "the command by pip" pip_command_lock "Z:$(echo "$dist"/fencelock_cli-*.whl)"
    sizes "the command by pip" venv/Scripts/fencelock.exe "$dist"/fencelock_cli-*.whl
fi

if windows_has_node; then
    npm_project fencelock
    first_lock Node node_lock
    sizes Node fencelock/node_modules "$dist"/fencelock-{,windows-x64-}"$version.tgz"
    npm_project fencelock-cli
    first_lock "the command by npm" npm_command_lock
    sizes "the command by npm" fencelock-cli/node_modules "$dist"/fencelock-cli-*.tgz
fi

mkdir c
first_lock C c_lock "$dist"/fencelock-c-*.tar.gz
sizes C c "$dist"/fencelock-c-*.tar.gz
