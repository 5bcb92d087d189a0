#!/usr/bin/env bash
# Runs the torture test. Variables: SECONDS_ (60), SEED (random), BACKEND (redis, file, zookeeper, sentinel, cluster,
# postgres or kubernetes), FAULTS (comma-separated kinds; all by default), REPORT (a JSON file to write).
# FENCELOCK_REDIS_SERVER names another Redis program, and FENCELOCK_POSTGRES_BIN the directory of another PostgreSQL.
# FENCELOCK_ZOOKEEPER is the class path of another ZooKeeper.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
unset FENCELOCK_URL

[[ "${BACKEND:-}" != kubernetes ]] || scripts/setup/setup.sh kubernetes
if [[ "${BACKEND:-}" == zookeeper && -z "${FENCELOCK_ZOOKEEPER:-}" ]]; then
    scripts/setup/setup.sh torture
    export FENCELOCK_ZOOKEEPER="$TOOLS/zookeeper-3.9/lib/*"
fi
[[ -n "${FENCELOCK_PREBUILT:-}" ]] || "$(find_python)" scripts/build/workspace.py all
# Kubernetes' API server needs milliseconds of CPU for a request. With two processes of each language, it can't keep up
# on a small machine, and no bound on recovery holds for an overloaded server.
[[ "${BACKEND:-}" != kubernetes ]] || processes=1
exec "$CARGO_TARGET_DIR/debug/torture" --seconds "${SECONDS_:-60}" --backend "${BACKEND:-redis}" --processes "${processes:-2}" \
    ${SEED:+--seed "$SEED"} ${FAULTS:+--faults "$FAULTS"} ${REPORT:+--report "$REPORT"}
