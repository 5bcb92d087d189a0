#!/usr/bin/env bash
# Prints a folder for each release, with its C headers and programs. The tree has the last release's. Those of earlier
# releases come from the git history; without it, they are reported as not run, which is a failure in CI.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
folder=conformance/released/c
printf '%s\n' "$ROOT/$folder"/*/

mkdir -p "$CARGO_TARGET_DIR/releases"
lock "$CARGO_TARGET_DIR/releases/c.lock"
while read -r commit; do
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        cannot_run "the C programs and headers before the release $commit, which this checkout lacks;" \
            "in a shallow clone, run: git fetch --depth 1 origin $commit" >&2
        continue
    fi
    copy="$CARGO_TARGET_DIR/releases/c-$commit"
    if [[ ! -d "$copy" ]]; then
        # The rename keeps an interrupted run from leaving a part of the files.
        mkdir -p "$copy.partial"
        git archive "$commit:$folder" | tar -x -C "$copy.partial"
        mv "$copy.partial" "$copy"
    fi
    printf '%s\n' "$copy"/*/
done < <(grep -v '^#' "$folder/history")
