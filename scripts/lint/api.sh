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

# Writes the Node package's declarations to a folder, without private fields, which would make equal classes incompatible.
# `outDir` stays that of the build, because the compiler resolves "#binary" through it.
declare_node() {
    rm -rf "$1"
    node/node_modules/.bin/tsc -p node/tsconfig.build.json --emitDeclarationOnly --removeComments \
        --declarationDir "$1" || return
    find "$1" -name '*.d.ts' -exec sed -i '/^ *#private;$/d' {} +
}

apidiff() { "$(tool_folder apidiff)/bin/apidiff" "$@"; }

go_breaks() {
    local changes
    changes="$(cd bindings/go && apidiff -incompatible "$ROOT/$released/go/fencelock.export" .)"
    [[ -z "$changes" ]] || { echo "$changes" && return 1; }
}

node_breaks() {
    declare_node node/build/released || return
    # Code for redlock makes objects without these members, so they are optional. Reading one compiles as before.
    sed -Ei 's/^( *(start|fence|fences|attemptsRemaining))\?:/\1:/; s/Pick<Settings, "db">/Required<&>/' \
        node/build/released/drop-ins/redlock{,4}.d.ts
    # A program passes today's Client to a drop-in, so new members break nothing. The class itself is compared separately.
    sed -i 's|"\.\./client\.js"|"../../../../conformance/released/node/client.js"|' node/build/released/drop-ins/clients.d.ts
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
    local header="$released/c/$1/include" name commit
    commit="$(git rev-parse --verify "$1^{commit}")"
    # The new snapshot replaces the previous one, so first check that it breaks nothing.
    for name in "" jvm ruby; do scripts/lint/api.sh "$name"; done
    mkdir -p "$header"
    for name in fencelock.h fencelock.hpp; do git show "$commit:include/$name" >"$header/$name"; done
    for name in basics.c check.h layer.cpp; do git show "$commit:bindings/c/tests/$name" >"$released/c/$1/$name"; done
    for name in python jvm; do "$python" "scripts/lint/api/$name.py" --renew; done
    ruby scripts/lint/api/ruby.rb --renew
    declare_node "$released/node"
    # Without -trimpath, the file would name the folder of this checkout.
    (cd bindings/go && GOFLAGS=-trimpath apidiff -w "$ROOT/$released/go/fencelock.export" .)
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
