# The Node package's peer dependencies. Sourced by dependencies.sh.
# shellcheck shell=bash disable=SC2154 # dependencies.sh sets `here`.

scripts/build/node.sh

# use_peers oldest|newest METRICS TRACE: the last two are the versions of OpenTelemetry's SDKs for that end of the API's range.
use_peers() {
    local name range versions peers=() list
    list="$(node -p 'Object.entries(require(process.argv[1]).peerDependencies).join("\n")' "$ROOT/node/package.json")"
    while IFS=, read -r name range; do
        if [[ "$1" == oldest ]]; then
            # For `*`, npm would list only the latest version.
            versions="$(npm view --json "$name@${range/#\*/>=0.0.0}" version)"
            range="$(grep -oE '[0-9][^"]+' <<<"$versions" | sort --version-sort | sed -n 1p)"
        fi
        peers+=("$name@$range")
    done <<<"$list"
    echo '{"private": true}' >package.json
    # The SDK's own range must not hold back the API: its packages don't all follow a new API at once.
    npm install --loglevel error --no-audit --no-fund --ignore-scripts --legacy-peer-deps "${peers[@]}" \
        "@opentelemetry/sdk-metrics@$2" "@opentelemetry/sdk-trace@$3"
    mkdir node_modules/fencelock
    cp -r "$ROOT"/node/{package.json,dist,*.node} node_modules/fencelock
    cp "$here/take-lock.mts" .
    "$ROOT/node/node_modules/.bin/tsc" --strict --module nodenext --target esnext --lib esnext \
        --typeRoots "$ROOT/node/node_modules/@types" --types node take-lock.mts
    node take-lock.mjs
    for name in "${peers[@]%@*}"; do echo "$name $(node -p "require('./node_modules/$name/package.json').version")"; done | paste -sd ' '
}

check "both manifests have the same peers" node -e '
    const [outer, inner] = process.argv.slice(1).map((file) => require(file).peerDependencies);
    assert.deepStrictEqual(outer, inner);
    console.log(Object.keys(inner).join(", "));' "$ROOT/package.json" "$ROOT/node/package.json"
check oldest use_peers oldest 1.30.1 2.12.2
check newest use_peers newest latest latest
