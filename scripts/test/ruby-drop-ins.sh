#!/usr/bin/env bash
# The gem with Redis clients, Rails, Sidekiq and ActiveRecord: first with the installed versions, then with newer ones.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
export FENCELOCK_TESTSERVER="$CARGO_TARGET_DIR/debug/fencelock-testserver" FENCELOCK_LONG=1
newer="$(tool_folder newer-gems)/gems:$(gem env gempath)"

# Each file has a process of its own, as it loads a library that changes the others.
for test in redis_clients fenced railtie sidekiq sidekiq_endings active_job job_transactions advisory_locks; do
    ruby "bindings/ruby/test/test_$test.rb"
done
for test in redis_clients fenced credentials sidekiq sidekiq_endings active_job advisory_rollout; do
    GEM_PATH="$newer" ruby "bindings/ruby/test/test_$test.rb"
done
rails="$(tool_folder newer-rails)/gems"
for test in active_job job_transactions advisory_locks; do
    GEM_PATH="$rails:$newer" ruby "bindings/ruby/test/test_$test.rb"
done
