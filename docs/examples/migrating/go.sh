#!/usr/bin/env bash
# Tests the Go project in this folder: go.sh before|after LOCK. After the change, LOCK must have a fencing token.
set -euo pipefail
project="$PWD"
# shellcheck source=scripts/common.sh
source "$ROOT/scripts/common.sh"
cd "$project"
export CGO_ENABLED=0
redis-cli -u "$REDIS_URL" flushall >/dev/null
# The modules come from this clone, and not from a release.
for module in "" /goredisfencelock /gocronfencelock /redsync; do
    path="github.com/fencelock/fencelock/bindings/go$module"
    "$GO" mod edit -require "$path@v0.1.0" -replace "$path=$ROOT/bindings/go$module"
done
"$GO" mod tidy
"$GO" test -count=1 .
[[ "$1" == before || "$(redis-cli -u "$REDIS_URL" exists "{$2}:fl:f")" == 1 ]] || fail "fencelock has not locked $2"
