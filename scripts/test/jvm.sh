#!/usr/bin/env bash
# The tests of the JVM packages, ShedLock's own for its providers included, and the comparison of their API with the
# last release; arguments are for Maven. The tests with other libraries and Spring: scripts/test/jvm-libraries.sh.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
scripts/build/jvm.sh
# That has compiled the tests, too. Any phase of Maven's would compile all Kotlin again.
mvn --batch-mode --quiet --file bindings/jvm --projects fencelock,shedlock -DfailIfNoTests -Dsurefire.printSummary=true "$@" \
    surefire:test
scripts/lint/api.sh jvm
