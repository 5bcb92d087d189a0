#!/usr/bin/env bash
# Copies the last release's C headers and test programs from the git history, and prints the folder that has them.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
commit="$(cat conformance/released/commit)"
copy="$CARGO_TARGET_DIR/releases/c-sources-$commit"

mkdir -p "$CARGO_TARGET_DIR/releases"
lock "$CARGO_TARGET_DIR/releases/c.lock"
if [[ ! -d "$copy" ]]; then
    git cat-file -e "$commit^{commit}" 2>/dev/null ||
        fail "this clone lacks the last release; run: git fetch --depth 1 origin $commit"
    # The rename keeps an interrupted run from leaving a part of the files.
    mkdir -p "$copy.partial"
    git archive "$commit" include bindings/c/tests | tar -x -C "$copy.partial"
    mv "$copy.partial" "$copy"
fi
echo "$copy"
