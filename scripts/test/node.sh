#!/usr/bin/env bash
# The Node package's own tests, under the Node that is there, or the one that FENCELOCK_NODE names. What is about locks
# is played with the WebAssembly module, too.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
cd node
# Each of the many processes would spend a third of its start on these certificates, which no test uses.
unset NODE_EXTRA_CA_CERTS
test() { "${FENCELOCK_NODE:-node}" --test --test-reporter=spec "$@"; }
status=0
test build/test/*.test.mjs || status=1
FENCELOCK_MODULE=wasm test build/test/{deadlock,diagnostics,distributed,error,lock,lost,measurements,options,otel,steps}.test.mjs || status=1
if [[ "${FENCELOCK_LONG:-}" == 1 ]]; then
    FENCELOCK_MODULE=wasm test build/test/{redis-clients,redis-semaphore,redlock}.test.mjs || status=1
fi
exit "$status"
