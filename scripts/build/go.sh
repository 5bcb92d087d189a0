#!/usr/bin/env bash
# Builds what the Go module's tests need: the C library, installed below target/, and the driver.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
scripts/setup/setup.sh go
[[ ! -x "$TOOLS/go/bin/go" ]] || GO="$TOOLS/go/bin/go"

prefix="$CARGO_TARGET_DIR/installed" library="$(native_folder)/libfencelock_c.a"
scripts/install/c-library.sh --build
# The header may have changed even if the library has not.
if [[ "$library" -nt "$prefix/lib/libfencelock.a" || "$(cat "$prefix/source" 2>/dev/null)" != "$library" ]] ||
    ! cmp -s include/fencelock.h "$prefix/include/fencelock.h"; then
    PREFIX="$prefix" scripts/install/c-library.sh
    echo "$library" >"$prefix/source"
fi
have_go_link_anew
cd conformance/drivers/go
"$GO" build -tags fencelock_native -o "$CARGO_TARGET_DIR/go/driver" .
CGO_ENABLED=0 "$GO" build -o "$CARGO_TARGET_DIR/go/driver-without-cgo" .
