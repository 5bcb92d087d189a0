#!/usr/bin/env bash
# The gem's spans and metrics with OpenTelemetry's SDK, which only RubyGems has.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
if ! gems="$(tool_folder opentelemetry-gems)"; then
    cannot_run "Ruby with OpenTelemetry, as its gems could not be installed"
    exit
fi
GEM_PATH="$gems:$(gem env gempath)" ruby bindings/ruby/test/test_otel.rb -v
