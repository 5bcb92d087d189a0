#!/usr/bin/env bash
# Builds what the Java and Kotlin tests need, if it has changed: the packages, which go into the local Maven
# repository, and the drivers.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"

# is_stale FILE FOLDER…: succeeds if FILE is missing, or older than a file in the folders.
is_stale() {
    [[ ! -e "$1" || -n "$(find "${@:2}" -name target -prune -o -newer "$1" -type f -print -quit)" ]]
}

maven() {
    local log="$CARGO_TARGET_DIR/maven.log"
    limited 900 mvn --batch-mode "$@" >"$log" 2>&1 || {
        grep -E 'ERROR|FAIL|Tests run' "$log" | head -60 >&2
        fail "mvn $* (full log: $log)"
    }
}

# Archives the classes that the driver loads for one lock. Scenarios start it often, and the archive saves a third of each start.
archive_classes() {
    local folder="$CARGO_TARGET_DIR/jvm" request driver
    coproc java -XX:DumpLoadedClassList="$folder/classes.txt" -cp "$folder/lib/*:$folder/classes" Driver 2>/dev/null
    driver="$!"
    for request in "connect client=a url=memory:" "acquire client=a lease=a name=a" "release lease=a"; do
        echo "1 $request" >&"${COPROC[1]}"
        read -r -t 120 -u "${COPROC[0]}" _ || fail "the driver jvm gives no answer to: $request"
    done
    echo "1 exit" >&"${COPROC[1]}"
    wait "$driver"
    java -Xshare:dump -XX:SharedClassListFile="$folder/classes.txt" -XX:SharedArchiveFile="$folder/classes.jsa" \
        -cp "$folder/lib/*" >"$folder/archive.log" || fail "java could not archive the driver's classes: $folder/archive.log"
}

cargo_native -p fencelock-uniffi
library="$(native_folder)/libfencelock_uniffi.so"
stamp="$CARGO_TARGET_DIR/jvm/installed"
if is_stale "$stamp" bindings/jvm "$library"; then
    say "building fencelock for the JVM (mvn install)"
    # The Kotlin compiler would find the declarations of deleted files in their old classes.
    rm -rf bindings/jvm/*/target/{classes,test-classes}
    maven --file bindings/jvm -Dnative.profile="$FENCELOCK_PROFILE" -DskipTests install
    mkdir -p "$(dirname "$stamp")"
    touch "$stamp"
fi
for driver in jvm curator; do
    classes="$CARGO_TARGET_DIR/$driver/classes"
    if is_stale "$classes/done" "conformance/drivers/$driver" || [[ "$driver" == jvm && "$stamp" -nt "$classes/done" ]]; then
        say "building the driver $driver (mvn compile)"
        maven --file "conformance/drivers/$driver" compile
        [[ "$driver" != jvm ]] || archive_classes
        touch "$classes/done"
    fi
done
