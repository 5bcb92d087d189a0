#!/usr/bin/env bash
# Installs what the tests need, and builds every package. FENCELOCK_PROFILE is cargo's profile.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
scripts/setup/setup.sh all
# The tests use unoptimised packages, which share one build of the core.
[[ "$FENCELOCK_PROFILE" != dev ]] || exec scripts/test/run.sh build
for package in python node go ruby jvm; do "scripts/build/$package.sh"; done
