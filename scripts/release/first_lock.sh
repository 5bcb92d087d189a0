# Sourced after common.sh by the scripts that install fencelock as users do. They work in a folder that is removed at the end.
# shellcheck shell=bash

# shellcheck disable=SC2034 # Used by the scripts that source this file.
version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
cd "$work" || exit
unset LD_LIBRARY_PATH
export FENCELOCK_URL=file:locks.db PIP_DISABLE_PIP_VERSION_CHECK=1

# example LANGUAGE PAGE FILE: writes a page's first example in that language to a file.
example() { "${PYTHON:-python3}" "$ROOT/conformance/docs/pages.py" "$2" "$1" >"$3"; }

# Prints the size of files and folders, in kB.
kilobytes() { echo $(($(find "$@" -type f -exec cat {} + | wc -c) / 1000)); }

# Runs a function that installs a package and takes a lock, and prints how long it took.
first_lock() {
    local TIMEFORMAT="$1: first lock after %1R s"
    say "$1"
    time "${@:2}"
}

# Prints a package's download size and installed size: sizes NAME INSTALLED ARCHIVE…
sizes() { echo "$1: $(kilobytes "${@:3}") kB to download, $(kilobytes "$2") kB installed"; }

# Makes a project for npm in a new folder, with the example of Node's README.
npm_project() {
    mkdir "$1"
    echo '{ "name": "fresh", "version": "1.0.0", "private": true }' >"$1/package.json"
    example ts node/README.md "$1/example.mjs"
}

# Makes every later call of cargo or rustc fail.
forbid_rust() {
    local tool
    mkdir -p "$work/no-rust"
    for tool in cargo rustc; do
        printf '#!/bin/sh\necho "%s is not to be needed here" >&2\nexit 1\n' "$tool" >"$work/no-rust/$tool"
        chmod +x "$work/no-rust/$tool"
    done
    PATH="$work/no-rust:$PATH"
}
