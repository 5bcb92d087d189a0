#!/usr/bin/env bash
# Builds the gem's native library in its folder. FENCELOCK_PROFILE is cargo's profile.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
bindings/uniffi/build.sh "${FENCELOCK_PROFILE:-dev}" bindings/ruby/lib/fencelock/native
