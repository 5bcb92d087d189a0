#!/usr/bin/env bash
# Format, clippy and unit tests of the core, in less than a minute. Nothing is set up: Rust and a C compiler are enough.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
# This check is run after each edit.
export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-1}"
scripts/setup/require.sh rust cc
cargo fmt --all --check
cargo clippy --quiet --locked -p fencelock --all-targets -- -D warnings

without=()
if ! has redis-server; then
    say "redis-server is missing: two tests that need one are left to make test"
    without=(--skip redis::messages_tests --skip redis::cluster_tests)
fi
if [[ -z "${FENCELOCK_ZOOKEEPER:-}" && ! -e /usr/share/java/zookeeper.jar ]]; then
    say "ZooKeeper is missing: two tests that need one are left to make test-rest"
    without+=(--skip on_zookeeper)
fi
cargo test --quiet --locked -p fencelock --lib -- ${without[@]+"${without[@]}"}
