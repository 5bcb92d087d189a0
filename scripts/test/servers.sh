#!/usr/bin/env bash
# Debian's Redis is an old one. What later servers do in another way is tried on a current Redis and on Valkey: what WAIT
# counts, scripts that are forgotten, how a client finds out whether it is heard. Likewise the schema is tried on a current
# PostgreSQL. scripts/test/all.sh plays everything there.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
unset FENCELOCK_URL

status=0
servers="$(scripts/setup/servers.sh redis-8 valkey postgres-18)" || status="$?"
[[ "$status" != 2 ]] || {
    echo "NOT PLAYED on a current Redis, Valkey and PostgreSQL: micromamba is missing"
    exit 0
}
[[ "$status" == 0 ]] || exit "$status"

# By --workspace nothing is built anew that the whole suite has built.
test_engine() { cargo test --locked --no-fail-fast --workspace --test engine -- "$@" </dev/null || status=1; }

while read -r name program; do
    say "on $name"
    if [[ "$name" == postgres-* ]]; then
        FENCELOCK_POSTGRES_BIN="$(dirname "$program")" test_engine postgres::
    else
        FENCELOCK_REDIS_SERVER="$program" test_engine bundles:: replicas:: one_address:: resp2:: scripts::
    fi
done <<<"$servers"
exit "$status"
