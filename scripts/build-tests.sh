#!/usr/bin/env bash
# Sets up, lints, and builds the tests, side by side: much of it downloads, or compiles on one core.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/common.sh"
scripts/setup.sh rust

# Every other step that calls cargo waits for this one.
cargo test --quiet --locked --workspace --tests --no-run &
tests="$!"
trap 'jobs -pr | xargs --no-run-if-empty kill' EXIT
timed "tools, installed" scripts/setup.sh lint

# What other languages load.
timed "other languages, built" scripts/setup.sh all &
others="$!"
status=0
timed lint scripts/lint.sh || status=1
timed "macOS, checked" scripts/check_macos.sh || status=1
wait "$others" || status=1
[[ "$status" == 0 ]] || exit 1
wait "$tests"
say "all is built: $SECONDS s"
