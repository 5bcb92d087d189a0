#!/usr/bin/env bash
# Checks the Go module's types for the systems on which its tests don't run. A build would compile Go's library for each.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
export CGO_ENABLED=0
checker="$CARGO_TARGET_DIR/go/check-types"
"$GO" build -o "$checker" scripts/lint/go_types.go
cd bindings/go
# Each of these has its own clocks and errors.
for system in darwin windows freebsd; do
    GOOS="$system" "$GO" list -deps -json=Dir,GoFiles,ImportMap,ImportPath,Standard . | "$checker"
done
