#!/usr/bin/env bash
# Runs the static command from dist/ (or DIST) as the first process of an empty root, as a container would, on a private
# Redis. It needs user namespaces or sudo, but no container engine.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
dist="$(realpath "${DIST:-dist}")"
[[ "$(uname -m)" == x86_64 ]] && cpu=amd64 || cpu=arm64
scripts/setup/tool.sh redis-server redis-tools
# shellcheck source=scripts/release/first_lock.sh
source scripts/release/first_lock.sh
start_redis

isolate=(unshare --map-root-user)
"${isolate[@]}" --mount --pid --fork --mount-proc true 2>/dev/null || isolate=(as_root unshare)

# expect CODE REGEX ARGUMENT…: runs the command in the root without any variables, and checks its exit code and its output.
# The root has /proc if it has that folder.
expect() {
    local options=(--root=root --pid --kill-child) output code=0
    [[ ! -d root/proc ]] || options+=(--mount-proc)
    output="$("${isolate[@]}" timeout --signal=KILL 60 env -i "$(command -v unshare)" "${options[@]}" /fencelock "${@:3}" 2>&1)" ||
        code="$?"
    [[ "$code" == "$1" && "$output" =~ $2 ]] || fail "fencelock ${*:3}: expected $1 and '$2', but got $code and: $output"
    echo "ok: fencelock ${*:3}"
}

mkdir root
tar -xzf "$dist/fencelock-static-$version-linux-$cpu.tar.gz" -C root

say "with only the archive's files"
expect 0 "$version" --version
expect 0 '"holders":\[\]' show job --json --url "$redis_url"
expect 126 'needs /proc' run job --url "$redis_url" -- /fencelock --version
expect 64 'no CA certificates.*tls_ca' ls --url "${redis_url/redis/rediss}"

say "with /proc and /etc/hosts, which a container gets from its engine"
mkdir root/{proc,etc}
echo '127.0.0.1 locks.test' >root/etc/hosts
url="${redis_url/127.0.0.1/locks.test}"
on_redis expect 0 in-the-root run job --label in-the-root --url "$url" -- /fencelock show job --url "$url"
expect 75 '^$' run job --url "$url" -- /fencelock run job -n --url "$url" -- /fencelock --version
# The exporter never ends by itself, so the supervisor has to find and end it.
expect 76 max-hold run job --max-hold 1s --url "$url" -- /fencelock exporter --listen 127.0.0.1:0 --url "$url"
expect 127 '/bin/sh' run job --url "$url" -- /bin/sh
expect 0 "$version" run job --url file:/locks.db -- /fencelock --version
