#!/usr/bin/env bash
# Tests the shipped alerts. `setup.sh cli` brings Prometheus.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"

promtool check rules --lint=all --lint-fatal docs/monitoring/rules.yml
promtool test rules docs/monitoring/rules.test.yml
