#!/usr/bin/env bash
# Compares the public APIs with the last release (conformance/released), and fails on a breaking change.
#   api.sh               C, Python, Node and Go, which need no build
#   api.sh jvm|ruby      these packages, as their tests have built them
#   api.sh rust          the crate; takes minutes
#   api.sh renew NAME    records today's API as the last release; NAME is the start of its commit's hash
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
released=conformance/released
python="$VENV/bin/python"
# apidiff runs the `go` on the PATH.
PATH="$(dirname "$(command -v "$GO")"):$PATH"

# Writes the Node package's declarations to a folder. Private fields and the word `protected` are left out, as they would
# make equal classes incompatible.
# `outDir` stays that of the build, because the compiler resolves "#binary" through it.
declare_node() {
    rm -rf "$1"
    node/node_modules/.bin/tsc -p node/tsconfig.build.json --emitDeclarationOnly --removeComments \
        --declarationDir "$1" || return
    find "$1" -name '*.d.ts' -exec sed -i '/^ *#private;$/d; s/^\( *\)protected /\1/' {} +
}

apidiff() { "$(tool_folder apidiff)/bin/apidiff" "$@"; }

# The public packages, by their folders in bindings/go.
go_packages=(. gocronfencelock goredisfencelock otelfencelock redsync redsync/redis/goredis/v9)

# Prints the file that has a package's released export data.
go_export() {
    local name="${1/#./fencelock}"
    echo "$ROOT/$released/go/${name//\//-}.export"
}

go_module() { sed -n 's/^module //p' bindings/go/go.mod; }

go_breaks() {
    local package changes status=0 folder=bindings/go path
    path="$(cat "$released/go/module")"
    # apidiff tells types apart by their import paths. If the repository's address has changed, it gets a copy with the old one.
    if [[ "$path" != "$(go_module)" ]]; then
        folder="$CARGO_TARGET_DIR/go-at-released-path"
        rm -rf "$folder"
        cp -RL bindings/go "$folder"
        find "$folder" \( -name '*.go' -o -name go.mod \) -exec sed -i "s|$(go_module)|$path|g" {} +
    fi
    for package in "${go_packages[@]}"; do
        changes="$(cd "$folder/$package" && apidiff -incompatible "$(go_export "$package")" .)" || status=1
        [[ -z "$changes" ]] || { echo "bindings/go/$package: $changes" && status=1; }
    done
    return "$status"
}

node_breaks() {
    declare_node node/build/released || return
    node/node_modules/.bin/tsc -p scripts/lint/api/tsconfig.json
}

rust_breaks() {
    local release
    release="$(cat "$released/commit")"
    git cat-file -e "$release^{commit}" 2>/dev/null ||
        fail "this clone lacks the last release; run: git fetch --depth 1 origin $release"
    "$(tool_folder cargo-semver-checks)/bin/cargo-semver-checks" semver-checks -p fencelock --default-features \
        --baseline-rev "$release" --release-type minor
}

renew() {
    local name commit previous lua=core/src/protocol/redis/lua c=(include/fencelock.{h,hpp} bindings/c/tests/{basics.c,check.h,layer.cpp})
    commit="$(git rev-parse --verify "$1^{commit}")"
    previous="$(git rev-parse --verify "$(cat "$released/commit")^{commit}")"
    # The new snapshot replaces the previous one, so first check that it breaks nothing.
    for name in "" jvm ruby; do scripts/lint/api.sh "$name"; done
    save() { mkdir -p "$(dirname "$released/$2")" && git show "$commit:$1" >"$released/$2"; }
    for name in $(git diff --name-only --diff-filter=d "$previous:$lua" "$commit:$lua"); do save "$lua/$name" "lua/$1/$name"; done
    if ! git diff --quiet "$previous" "$commit" -- "${c[@]}"; then
        # The new release's commit keeps the previous release's folder.
        echo "$commit" >>"$released/c/history"
        rm -r "$released"/c/*/
        for name in "${c[@]}"; do save "$name" "c/$1/${name#bindings/c/tests/}"; done
    fi
    for name in python jvm; do "$python" "scripts/lint/api/$name.py" --renew; done
    ruby scripts/lint/api/ruby.rb --renew
    declare_node "$released/node"
    # No entry point imports the host of the WebAssembly module.
    rm -r "$released/node/wasm"
    # Without -trimpath, the file would name the folder of this checkout.
    for name in "${go_packages[@]}"; do
        (cd "bindings/go/$name" && GOFLAGS=-trimpath apidiff -w "$(go_export "$name")" .)
    done
    go_module >"$released/go/module"
    echo "$commit" >"$released/commit"
}

failed=()
# Runs one comparison, and records a failure without stopping.
compare() {
    echo "-- the released $1"
    "${@:2}" || failed+=("$1")
}

case "${1:-}" in
renew)
    renew "${2:?a name for the release}"
    exit
    ;;
rust) compare Rust rust_breaks ;;
jvm) compare JVM "$python" scripts/lint/api/jvm.py ;;
ruby) compare Ruby ruby scripts/lint/api/ruby.rb ;;
*)
    compare C "$python" scripts/lint/api/c.py
    compare Python "$python" scripts/lint/api/python.py
    compare Node node_breaks
    compare Go go_breaks
    ;;
esac
[[ ${#failed[@]} == 0 ]] || fail "programs of the last release would break: ${failed[*]} ($released/README.md)"
