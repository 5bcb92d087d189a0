#!/usr/bin/env bash
# Checks the gem against its signatures in bindings/ruby/sig. Debian and conda-forge package no static checker, such as
# Steep or Sorbet, so RBS checks each call while tests run.
#   ruby-types.sh [TEST…]    runs these files instead, such as those for Rails and Sidekiq, which need their servers
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
[[ $# != 0 ]] || set -- bindings/ruby/test/test_{fencelock,measurements,handover,leases}.rb scripts/lint/ruby/test_remaining_calls.rb
# These pass wrong types on purpose, raise exceptions inside RBS's own code, or need a server.
excluded='names_are_texts|bad_input|cannot_be_read|at_any_step|at_any_moment|release_on_postgresql|slow_release'
excluded+='|only_the_release'
# RBS checks an enumerator by reading it to its end, which a watch lacks.
excluded+='|a_watch'
# RBS wraps each block, which hides its number of parameters.
excluded+='|a_late_callback|only_the_first_lease'

# Debian's program has the version of Ruby in its name.
ruby -e 'load Gem.bin_path("rbs", "rbs")' -- -I bindings/ruby/sig validate --silent
ruby scripts/lint/ruby/coverage.rb
scripts/build/ruby.sh
for test in "$@"; do
    ruby -r ./scripts/lint/ruby/runtime.rb "$test" --exclude "/$excluded/"
done
