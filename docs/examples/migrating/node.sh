# shellcheck shell=bash
# What the script `run` of each Node example does.

# play before|after PATTERN: runs the project's tests. After the change, a key of fencelock must match the pattern.
play() {
    local install=(npm install --cache "$CACHE" --prefer-offline --ignore-scripts --no-audit --no-fund --loglevel=error)
    "${install[@]}"
    if [[ "$1" == before ]]; then
        node --test
        [[ -z "$(redis-cli -u "$REDIS_URL" --scan --pattern "$2")" ]]
        return
    fi
    "${install[@]}" --no-save "$ROOT/node"
    for module in native wasm; do
        redis-cli -u "$REDIS_URL" flushall >/dev/null
        FENCELOCK_MODULE="$module" node --test
        [[ -n "$(redis-cli -u "$REDIS_URL" --scan --pattern "$2")" ]]
    done
}
