#!/usr/bin/env bash
# Installs what the tests need, and builds every package. FENCELOCK_PROFILE is cargo's profile.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
scripts/setup/setup.sh all
for package in python node go ruby jvm; do "scripts/build/$package.sh"; done
