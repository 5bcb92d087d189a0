#!/usr/bin/env bash
# The gem's own tests, and the comparison of its API with the last release.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
cargo build --locked --quiet --workspace --bin fencelock-testserver
export FENCELOCK_TESTSERVER="$CARGO_TARGET_DIR/debug/fencelock-testserver"
# Names each test: one that hangs is known then.
ruby -W bindings/ruby/test/test_fencelock.rb -v
# They have a process of their own, as they load ActiveSupport.
ruby -W bindings/ruby/test/test_measurements.rb -v
ruby -W bindings/ruby/test/test_redis_clients.rb -v
scripts/lint/api.sh ruby
