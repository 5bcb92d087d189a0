#!/usr/bin/env bash
# Tests the JVM packages with real Lettuce, Jedis, Redisson, Spring and ShedLock, in the versions of Spring Boot 3 and 4.
# Arguments are for Maven.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
# The Spring Boot starter would prefer this URL to the tests' servers.
unset FENCELOCK_URL
scripts/build/jvm.sh
for generation in boot3 boot4; do
    say "with the libraries of $generation"
    mvn --batch-mode --no-transfer-progress --file bindings/jvm/libraries --activate-profiles "$generation" -DfailIfNoTests "$@" test
done
