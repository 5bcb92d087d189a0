# The libraries that a service brings along for the JVM packages. Sourced by dependencies.sh.
# shellcheck shell=bash disable=SC2154 # dependencies.sh sets `here`.

scripts/setup/setup.sh rust jvm
scripts/build/jvm.sh

use_libraries() {
    local maven=(mvn --batch-mode --quiet -Dstyle.color=never)
    cp "$here/pom.xml" .
    [[ "$1" == oldest ]] || "${maven[@]}" versions:update-properties
    "${maven[@]}" dependency:build-classpath -Dmdep.outputFile=classpath
    # The compiler checks our signatures against these versions, too.
    limited 300 java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$(cat classpath)" "$here/Shop.java"
    # Maven may end its output without a line break.
    echo
    tr : '\n' <classpath | grep -oP '/\K(spring-boot|shedlock-core|opentelemetry-api|kotlin-stdlib)-[0-9][^/]*(?=\.jar)' | paste -sd ' '
}

check oldest use_libraries oldest
check newest use_libraries newest
