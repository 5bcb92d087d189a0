# Sourced after common.sh by the scripts that install fencelock as users do. They work in a folder that is removed at the end.
# shellcheck shell=bash

# shellcheck disable=SC2034 # Used by the scripts that source this file.
version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)"
work="$(mktemp -d)"
redis='' redis_url=''
# Go's module cache is read-only. The clean-up never fails a run: a check under sudo can leave a file of root, and Windows
# can't delete a program that has only just ended.
trap 'set +e; [[ -z "$redis" ]] || kill "$redis"; cd /; chmod -R u+w "$work" 2>/dev/null; rm -rf "$work"' EXIT
cd "$work" || exit
unset LD_LIBRARY_PATH
export FENCELOCK_URL=file:locks.db PIP_DISABLE_PIP_VERSION_CHECK=1

# example LANGUAGE PAGE FILE: writes a page's first example in that language to a file. If the example names a store,
# it reads FENCELOCK_URL instead.
example() {
    "${PYTHON:-python3}" "$ROOT/conformance/docs/pages.py" "$2" "$1" |
        sed -e 's|, "redis://localhost:6379/0")|)|' -e 's/connect("memory:")/connect_env()/' >"$3"
}

# Starts a private Redis, which is stopped at the end, and sets `redis_url`.
start_redis() {
    local port
    port="$(python3 -c 'import socket; s = socket.create_server(("127.0.0.1", 0)); print(s.getsockname()[1])')"
    "${FENCELOCK_REDIS_SERVER:-redis-server}" --bind 127.0.0.1 --port "$port" --save '' >redis.log &
    redis="$!" redis_url="redis://127.0.0.1:$port"
    until grep -qs 'Ready to accept' redis.log; do
        kill -0 "$redis" || fail "Redis has not started"
        sleep 0.1
    done
    # With this script, clients take the server for one whose first recovery pause is over.
    redis-cli -u "$redis_url" -x SCRIPT LOAD <"$ROOT/core/src/protocol/redis/lua/pause.lua" >/dev/null
}

# Runs an example on Redis, and checks that it has taken a lock there.
on_redis() {
    redis-cli -u "$redis_url" FLUSHALL >/dev/null
    FENCELOCK_URL="$redis_url" "$@"
    # Only a fence record shows a lock: connecting alone leaves the memo of the recovery pause.
    [[ -n "$(redis-cli -u "$redis_url" KEYS '*:fl:f')" ]] || fail "this left no record of a lock on Redis: $*"
}

# Runs an example on a file, and on Redis if that has been started.
on_each_store() {
    "$@"
    [[ -z "$redis" ]] || on_redis "$@"
}

# Runs the programs of `run_c_programs` under valgrind and ThreadSanitizer, with the suppressions in the library's folder.
# Only an optimised library needs all of them, and the other tests use an unoptimised one.
check_c_suppressions() {
    local prefix="$1" package
    "$ROOT/scripts/setup/tool.sh" valgrind
    for package in fencelock fencelock-static; do
        on_each_store valgrind --quiet --error-exitcode=66 --leak-check=full --num-callers=50 \
            --suppressions="$prefix/share/fencelock/valgrind.supp" "./with-$package"
    done
    cc -fsanitize=thread first.c -o with-tsan -I"$prefix/include" -L"$prefix/lib" -lfencelock -Wl,-rpath,"$prefix/lib"
    on_each_store env TSAN_OPTIONS="suppressions=$prefix/share/fencelock/tsan.supp" ./with-tsan
}

# Builds the manual's first example against the C library in a folder, by pkg-config and by CMake, and runs each program.
run_c_programs() {
    local prefix="$1" package program
    example c docs/languages/c.md first.c
    for package in fencelock fencelock-static; do
        # shellcheck disable=SC2046 # The flags are words.
        cc -Wall -Werror first.c -o "with-$package" -Wl,-rpath,"$prefix/lib" \
            $(PKG_CONFIG_PATH="$prefix/lib/pkgconfig" pkg-config --cflags --libs "$package")
        on_each_store "./with-$package"
    done
    check_c_suppressions "$prefix"
    quiet cmake -S "$ROOT/bindings/c/examples" -B cmake -DCMAKE_PREFIX_PATH="$prefix"
    quiet cmake --build cmake
    for program in lock lock_static lock_cpp; do on_each_store "cmake/$program"; done
}

# Copies the jars that fencelock's jar depends on into the folder `jars`.
copy_jar_dependencies() {
    mvn --batch-mode --quiet --file "$ROOT/bindings/jvm/fencelock" -DoutputDirectory="$work/jars" \
        -DincludeArtifactIds=jna,kotlin-stdlib,kotlinx-coroutines-core-jvm \
        org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
}
java_lock() { on_each_store java -cp 'jars/*' "$@" "$ROOT/bindings/jvm/examples/java/Invoice.java"; }

# Prints the size of files and folders, in kB.
kilobytes() { echo $(($(find "$@" -type f -exec cat {} + | wc -c) / 1000)); }

# Runs a function that installs a package and takes a lock, and prints how long it took.
first_lock() {
    local TIMEFORMAT="$1: first lock after %1R s"
    say "$1"
    time "${@:2}"
}

# Prints a package's download size and installed size: sizes NAME INSTALLED ARCHIVE…
sizes() { echo "$1: $(kilobytes "${@:3}") kB to download, $(kilobytes "$2") kB installed"; }

# Makes a project for npm in a new folder, with the example of Node's README.
npm_project() {
    mkdir "$1"
    echo '{ "name": "fresh", "version": "1.0.0", "private": true }' >"$1/package.json"
    example ts node/README.md "$1/example.mjs"
}

# Makes every later call of cargo or rustc fail.
forbid_rust() {
    local tool
    mkdir -p "$work/no-rust"
    for tool in cargo rustc; do
        printf '#!/bin/sh\necho "%s is not to be needed here" >&2\nexit 1\n' "$tool" >"$work/no-rust/$tool"
        chmod +x "$work/no-rust/$tool"
    done
    PATH="$work/no-rust:$PATH"
}
