#!/usr/bin/env bash
# Installs the published packages by their names, without Rust, and takes a lock on a file and on Redis.
#   test-registries.sh PIP_INDEX NPM_REGISTRY
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
[[ $# == 2 ]] || fail "usage: test-registries.sh PIP_INDEX NPM_REGISTRY"
export PIP_INDEX_URL="$1" npm_config_registry="$2"
# shellcheck source=scripts/release/first_lock.sh
source scripts/release/first_lock.sh
forbid_rust
start_redis

from_pip() {
    "${PYTHON:-python3}" -m venv venv
    venv/bin/pip install --quiet --no-cache-dir fencelock fencelock-cli
    example python README.md example.py
    on_each_store venv/bin/python -W error example.py
    on_each_store venv/bin/fencelock run a -- venv/bin/fencelock --version
    venv/bin/pip freeze | grep -Fx "fencelock==$version" || fail "pip has installed another version than $version"
}

from_npm() (
    npm_project node
    cd node
    npm install --no-audit --no-fund --cache ../npm-cache fencelock fencelock-cli
    FENCELOCK_MODULE=native on_each_store node example.mjs
    on_each_store node_modules/.bin/fencelock run a -- node_modules/.bin/fencelock --version
    npm ls "fencelock@$version" || fail "npm has installed another version than $version"
)

first_lock "pip install fencelock" from_pip
first_lock "npm install fencelock" from_npm
