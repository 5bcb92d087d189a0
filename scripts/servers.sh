#!/usr/bin/env bash
# Installs servers that Debian does not have from conda-forge, as far as they are missing, and prints a line for each:
# its name and its program. servers.sh NAME…: these; without a name, all that speak Redis' protocol. Without a program that
# installs from there it ends with 2.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/common.sh"

[[ $# != 0 ]] || set -- valkey redis-8 redis-6.2

# Root's PostgreSQL runs as nobody, who may not get as far as the target directory.
is_hidden_from_nobody() {
    mkdir -p "$CARGO_TARGET_DIR"
    [[ "$(id -u)" == 0 ]] && ! setpriv --reuid=65534 --regid=65534 --clear-groups test -x "$CARGO_TARGET_DIR"
}

for server in valkey:valkey-server=9.1.0 redis-8:redis-server=8.8.0 redis-6.2:redis-server=6.2.6 postgres-18:postgresql=18.6; do
    name="${server%%:*}" package="${server#*:}"
    [[ " $* " == *" $name "* ]] || continue
    into="$CARGO_TARGET_DIR/servers/$package"
    [[ "$name" != postgres-* ]] || ! is_hidden_from_nobody || into="/var/cache/fencelock/servers/$package"
    conda_forge "$into" "$package"
    program="${package%%=*}"
    echo "$name $into/bin/${program/postgresql/postgres}"
done
