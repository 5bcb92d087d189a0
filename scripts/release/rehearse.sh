#!/usr/bin/env bash
# Rehearses the release of HEAD: runs the jobs of .github/workflows/release.yml for this machine, and publishes to local
# registries. scripts/release/README.md says what that covers.
#   rehearse.sh [JOB…]    with jobs, only these run, on the artifacts that the last rehearsal has left
# FENCELOCK_PROFILE is cargo's profile; `dev` takes a fraction of the time.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
scripts/setup/require.sh linux rust cc python node clone conda
has rustup || fail "rustup is missing, by which the jobs install Rust: https://rustup.rs"
scripts/setup/setup.sh jvm
# The jobs have no sudo, so they can't install these.
scripts/setup/tool.sh redis-server redis-tools musl valgrind g++ pkg-config curl
exec "$(tool_folder rehearsal)/bin/python" scripts/release/rehearsal/rehearse.py "$@"
