#!/usr/bin/env bash
# Builds what the Java and Kotlin tests need, if it has changed: the packages, which go into the local Maven
# repository, and the drivers.
#   jvm.sh curator    builds only Curator's driver, which does not use fencelock
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
log="$CARGO_TARGET_DIR/maven.log"

# is_stale FILE FOLDER…: succeeds if FILE is missing, or older than a file in the folders.
is_stale() {
    [[ ! -e "$1" || -n "$(find "${@:2}" -name target -prune -o -newer "$1" -type f -print -quit)" ]]
}

maven() {
    mvn --batch-mode "$@" >"$log" 2>&1 || {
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

# build_driver NAME [FILE…]: builds a driver if it is older than its sources or these files.
build_driver() {
    local done="$CARGO_TARGET_DIR/$1/classes/done"
    is_stale "$done" "conformance/drivers/$1" "${@:2}" || return 0
    say "building the driver $1 (mvn compile)"
    maven --file "conformance/drivers/$1" compile
    [[ "$1" != jvm ]] || archive_classes
    touch "$done"
}

build_driver curator
[[ "${1:-}" != curator ]] || exit 0
cargo_native -p fencelock-uniffi
library="$(native_folder)/libfencelock_uniffi.so"
stamp="$CARGO_TARGET_DIR/jvm/installed"
# The stamp has checksums of the library and of the installed jars, which another checkout may have replaced.
if is_stale "$stamp" bindings/jvm || ! is_current "$stamp" || ! grep -qF "$library" "$stamp"; then
    say "building fencelock for the JVM (mvn install)"
    # The Kotlin compiler would find the declarations of deleted files in their old classes.
    rm -rf bindings/jvm/*/target/{classes,test-classes}
    maven --file bindings/jvm -Dnative.profile="$FENCELOCK_PROFILE" -DskipTests install
    mkdir -p "$(dirname "$stamp")"
    sed -n 's/.* Installing .* to //p' "$log" | xargs -d '\n' sha256sum "$library" >"$stamp"
fi
build_driver jvm "$stamp"
