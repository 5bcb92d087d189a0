#!/usr/bin/env bash
# Installs the other runtimes for JavaScript that the Node package must work under, and what bundles programs for the last
# one, as far as they are missing. TypeScript 5 still has the old resolution of modules, which the types must also serve.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/common.sh"
into="$CARGO_TARGET_DIR/runtimes"
wanted="bun@1.5.0 deno@2.9.6 workerd@1.20261211.1 esbuild@0.28.2 typescript@5.9.3"

[[ "$(cat "$into/.stamp" 2>/dev/null)" == "$wanted" ]] && exit
say "installing $wanted"
# Each package is the program alone; its script puts that in place.
# shellcheck disable=SC2086
npm install --silent --no-audit --no-fund --prefix "$into" $wanted || fail "npm could not install $wanted"
for runtime in bun deno workerd esbuild; do
    node "$into/node_modules/$runtime/install.js" 2>/dev/null || true
    "$into/node_modules/.bin/$runtime" --version >/dev/null || fail "$runtime does not run"
done
echo "$wanted" >"$into/.stamp"
