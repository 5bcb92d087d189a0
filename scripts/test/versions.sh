#!/usr/bin/env bash
# Runs a package's tests and some scenarios on one version of its language. versions.sh NAME: a tool such as ruby-4.0.
# shellcheck disable=SC2317 # The version's name chooses the function.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
unset FENCELOCK_URL
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
name="${1:?name a version; scripts/setup/tools/languages.sh has the names}"
home="$(tool_folder "$name")"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
status=0

# Runs the scenarios in which a language's runtime matters: waits, callbacks, garbage collection, forks and the exit.
run_scenarios() {
    FENCELOCK_CONFORMANCE_ON=redis FENCELOCK_CONFORMANCE_WITH="$1" FENCELOCK_TIER=quick \
        scripts/test/rust.sh conformance/scenarios || status=1
}

# Bundler lets a program load only the gems that are declared.
test_ruby() {
    export PATH="$home/bin:$PATH" GEM_HOME="$home/share/rubygems" BUNDLE_GEMFILE="$work/Gemfile"
    printf 'gem "fencelock", path: "%s"\ngem "minitest"\n' "$ROOT/bindings/ruby" >"$BUNDLE_GEMFILE"
    bundle install --local --quiet
    FENCELOCK_TESTSERVER="$CARGO_TARGET_DIR/debug/fencelock-testserver" bundle exec ruby -W bindings/ruby/test/test_fencelock.rb || status=1
    # Debian's ActiveSupport is plain Ruby, but relies on gems that it does not declare.
    # Minitest would also load the plugin of Debian's Rails, which needs gems with C.
    export MT_NO_PLUGINS=1
    GEM_PATH="$(ruby -e 'puts Gem.default_dir'):/usr/share/rubygems-integration/all" ruby -rlogger bindings/ruby/test/test_measurements.rb || status=1
    run_scenarios ruby
}

"test_${name%%-*}"
exit "$status"
