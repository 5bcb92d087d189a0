#!/usr/bin/env bash
# Runs groups of test suites, or single suites, and builds what they need first. `run.sh --help` has the options.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
python="$(find_python)"
exec "$python" scripts/test/runner "$@"
