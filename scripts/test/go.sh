#!/usr/bin/env bash
# The Go module's own tests, with the C library and without cgo; with FENCELOCK_LONG=1 under the race detector as well.
# What only builds with the C library is vetted here, and not by lint.sh.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
cd bindings/go
vet_go -tags fencelock_native
(cd ../../conformance/drivers/go && vet_go -tags fencelock_native)
"$GO" test -count=1 -vet=off -tags fencelock_native ./...
CGO_ENABLED=0 "$GO" test -count=1 -vet=off ./...
# What needs another library is a module of its own.
modules=(otelfencelock goredisfencelock redsync gocronfencelock)
for module in "${modules[@]}"; do
    (cd "$module" && export CGO_ENABLED=0 && vet_go && "$GO" test -count=1 -vet=off .)
done
if [[ "${FENCELOCK_LONG:-}" == 1 ]]; then
    "$GO" test -count=3 -race -tags fencelock_native ./...
    FENCELOCK_MODULE=wasm "$GO" test -count=3 -race -tags fencelock_native ./...
    for module in "${modules[@]}"; do "$GO" test -C "$module" -count=1 -race -tags fencelock_native .; done
fi
