#!/usr/bin/env bash
# Tests the shipped alerts and the dashboard's queries; arguments are for check_monitoring.py. setup.sh brings Prometheus.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"

promtool check rules --lint=all --lint-fatal docs/monitoring/rules.yml
promtool test rules docs/monitoring/rules.test.yml
scripts/setup/tool.sh collector >/dev/null
cargo build --locked --quiet --workspace --bin fencelock --bin fencelock-testserver
exec "$VENV/bin/python" conformance/docs/check_monitoring.py "$@"
