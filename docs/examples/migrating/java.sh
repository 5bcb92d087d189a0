# Sourced by the Java examples' `run`. They use the jars that scripts/build/jvm.sh has installed.
# shellcheck shell=bash
export MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"

# Runs the project's tests, and counts the fence keys that they have left in this database.
test_project() {
    mvn --batch-mode --quiet -DargLine="$MAVEN_OPTS" -DfailIfNoTests test
    fences="$(redis-cli -p "$REDIS_PORT" -n "$1" --scan --pattern '*:fl:f' | wc -l)"
    echo "fence keys: $fences"
}

# Checks that the tests have used fencelock after the change, and only then.
expect_fencelock_if_after() {
    if [[ "$1" == after ]]; then ((fences > 0)); else ((fences == 0)); fi
}
