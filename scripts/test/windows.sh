#!/usr/bin/env bash
# Tests the Windows builds under wine, with servers on Linux. It continues after a failure, and lists the failed parts at the end.
# windows.sh REGEX [ARGUMENTS]: only the parts whose names match; the arguments go to pytest or to the scenarios.
set -euo pipefail
# shellcheck source=scripts/setup/windows.sh
source "scripts/setup/windows.sh"
# Python starts slowly under wine unless it can cache its bytecode.
unset FENCELOCK_URL FENCELOCK_LONG PYTHONDONTWRITEBYTECODE
only="${1:-.}" arguments=("${@:2}") failed=()
programs="$WINDOWS/programs"
# This test build has the published module's name, so it is removed at the end.
node_module=node/fencelock.win32-x64-msvc.node
trap 'rm -f "$node_module"' EXIT
# Wine's version of Windows is older than Node wants.
export NODE_SKIP_PLATFORM_CHECK=1 FENCELOCK_MODULE=native

part() {
    [[ "$1" =~ $only ]] || return 0
    local begun="$SECONDS" status
    say "Windows: $1"
    set +e
    (
        set -e
        "${@:2}"
    )
    status="$?"
    set -e
    [[ "$status" == 0 ]] || failed+=("$1")
    say "Windows: $1: $((SECONDS - begun)) s"
}

# Builds the libraries and the Rust drivers, all at once, so that they share the engine.
build() {
    windows_cargo build --quiet --locked -p fencelock-c -p fencelock-python -p fencelock-node -p fencelock-conformance \
        --features panic-injection
    mkdir -p "$programs"
    cp -u "$WINDOWS_BUILT"/{fencelock_c.dll,driver_async.exe,driver_blocking.exe} "$programs"
}

# Starts a Redis for the rest of a part, and sets FENCELOCK_URL.
serve() {
    cargo build --quiet --locked -p fencelock-testserver
    coproc server { exec "$CARGO_TARGET_DIR/debug/fencelock-testserver"; }
    read -r FENCELOCK_URL <&"${server[0]}"
    export FENCELOCK_URL
}

# compile NAME SOURCE_OR_OPTION…: compiles a C or C++ program into $programs.
compile() {
    # Debian's MinGW is GCC 12. It calls C23 `2x`, and lacks `nullptr`, `constexpr`, and `bool` as a keyword.
    local compiler=(x86_64-w64-mingw32-gcc -std=gnu2x)
    [[ "$2" != *.cpp ]] || compiler=(x86_64-w64-mingw32-g++-posix -std=c++23 -include windows.h)
    "${compiler[@]}" -D__USE_MINGW_ANSI_STDIO -O1 -Wall -Wextra -Werror -Wno-format -Iinclude "${@:2}" -o "$programs/$1.exe" \
        "$WINDOWS_BUILT/libfencelock_c.dll.a" -static -pthread -lws2_32
}

install_python_package() {
    local site="$WINDOWS/python/Lib/site-packages"
    windows_install_python
    if ! cmp -s python/requirements-dev.txt "$site/tools"; then
        python3 -m pip --disable-pip-version-check install --quiet --upgrade --no-compile --target "$site" \
            --platform win_amd64 --python-version 3.15 --only-binary :all: --constraint python/requirements-dev.txt \
            asgiref celery colorama django django-redis django-valkey fastapi filelock pytest redis sqlalchemy trio cffi \
            trustme tzdata opentelemetry-sdk opentelemetry-instrumentation
        cp python/requirements-dev.txt "$site/tools"
    fi
    cp scripts/test/wine_site.py "$site/sitecustomize.py"
    rm -rf "$site/fencelock"
    cp -r python/python/fencelock "$site"
    cp "$WINDOWS_BUILT/_native.dll" "$site/fencelock/_native.pyd"
    ln -sfn ../python "$programs/python"
}

install_node_package() {
    windows_install_node
    scripts/build/node.sh lib
    cp "$WINDOWS_BUILT/fencelock_node.dll" "$node_module"
    ln -sfn ../node "$programs/node"
}

check_msvc() {
    windows_msvc clippy --quiet --locked --no-default-features -p fencelock -p fencelock-c -p fencelock-python -p fencelock-node -- -D warnings
}

test_engine() { windows_cargo test --quiet --locked --no-default-features -p fencelock -p fencelock-bridge --lib -- --skip embedded::tests::; }

test_store() { windows_cargo test --quiet --locked --no-default-features -p fencelock -p fencelock-bridge --lib embedded::tests::; }

test_c() {
    local name ending
    build
    serve
    for name in basics events on_thread measurements threads passing; do
        compile "$name" "bindings/c/tests/$name.c"
        windows_run "$programs/$name.exe"
    done
    compile every bindings/c/tests/every.c
    rm -rf "$WINDOWS"/report*
    RUST_BACKTRACE=0 windows_run "$programs/every.exe" bindings/c/symbols.txt "Z:$WINDOWS/report"
    compile fenced bindings/c/tests/fenced.c
    windows_run "$programs/fenced.exe" "Z:$WINDOWS/report"
    compile layer bindings/c/tests/layer.cpp
    windows_run "$programs/layer.exe"
    compile ending bindings/c/tests/ending.c
    for ending in return look exit look; do
        windows_run "$programs/ending.exe" "$ending"
    done
}

test_python() {
    windows_has_python || return 0
    build
    install_python_package
    coproc servers { exec python3 python/tests/wine.py; }
    read -r FENCELOCK_WINE_SERVERS <&"${servers[0]}"
    export FENCELOCK_WINE_SERVERS
    cd python
    # Under wine, pytest fails at its end when it cleans up the folders of earlier runs.
    rm -rf "$WINDOWS/pytest"
    # trio can't start under wine, which lacks one of its calls on sockets.
    # A test that starts 20 programs takes minutes on a busy machine.
    windows_python -X utf8 -m pytest -q -p no:cacheprovider --basetemp "Z:$WINDOWS/pytest" -k 'not trio' \
        -o faulthandler_timeout=600 "${arguments[@]}"
}

test_node() {
    local ending
    windows_has_node || return 0
    build
    install_node_package
    serve
    for ending in exit look; do
        windows_node node/test/windows.mjs "$ending"
    done
    windows_node node/test/windows.mjs
}

# The scenarios that exercise what differs on Windows: sockets, wake-ups, the clock and process exit.
on_servers=(
    a_holder_excludes_others a_lease_is_renewed a_blocked_program_keeps_its_lease a_cancelled_wait_leaves_nothing fifo
    a_wait_ends_at_its_timeout a_forced_release many_sections_never_overlap close_ends_waits exit_of_a_holder exit_of_a_waiter
    exit_right_after_a_drop holder_stopped_past_its_ttl connections_killed_while_waiting reply_to_acquire_lost
    an_unconfirmed_release_frees_the_lock unreachable_server a_killed_primary a_slot_that_moves
)
by_tls=(
    a_blocked_program_keeps_its_lease a_cancelled_wait_leaves_nothing a_forced_release many_sections_never_overlap exit_of_a_holder
    connections_killed_while_waiting
)
on_a_file=(
    a_blocked_program_keeps_its_lease a_cancelled_wait_leaves_nothing a_forced_release many_sections_never_overlap exit_of_a_holder
    a_killed_holder_is_known_at_once a_killed_holder_does_not_stop_a_try holder_stopped_past_its_ttl
)

scenarios() { cargo test --locked -p fencelock-conformance --test scenarios -- "$@"; }

# Runs the scenarios with these names.
test_scenarios() {
    export FENCELOCK_CONFORMANCE_WINE="$programs"
    export FENCELOCK_CONFORMANCE_ON="${FENCELOCK_CONFORMANCE_ON:-redis,sentinel,cluster,postgres,zookeeper}"
    [[ ${#arguments[@]} != 0 ]] || mapfile -t arguments < <(scenarios --list | sed 's/::.*//' | sort -u |
        grep -vxFf <(printf '%s\n' "$@") | sed 's/.*/--skip=&::/')
    build
    local left_out=''
    if windows_has_python; then install_python_package; else left_out+=,python-sync,python-aio; fi
    if windows_has_node; then install_node_package; else left_out+=,node; fi
    [[ -z "$left_out" ]] || export FENCELOCK_CONFORMANCE_WITHOUT="${left_out#,}"
    compile c_driver conformance/drivers/c_driver.c conformance/drivers/c_line.c
    windows_start
    scenarios --test-threads 4 "${arguments[@]}"
}

# These tests run on Linux, and share the helpers of the command's other tests.
test_command() {
    windows_cargo build --quiet --locked -p fencelock-cli
    cargo build --quiet --locked --workspace --no-default-features --bin fencelock-testserver
    mkdir -p "$programs"
    cp -u "$WINDOWS_BUILT/fencelock.exe" "$programs"
    x86_64-w64-mingw32-gcc -O1 -Wall -Wextra -Werror bindings/cli/wine/actor.c -o "$programs/actor.exe" -lws2_32
    windows_start
    FENCELOCK_WINE_PROGRAMS="$programs" FENCELOCK_CLI="$CARGO_TARGET_DIR/debug/fencelock" PYTHONPATH=bindings/cli/tests \
        "$VENV/bin/python" -m pytest -q -p no:cacheprovider bindings/cli/wine "${arguments[@]}"
}

part "clippy for Microsoft's compiler" check_msvc
part "the engine's unit tests" test_engine
part "the embedded store, with several processes" test_store
part "the C library" test_c
part "the Python package" test_python
part "the Node package" test_node
part "clippy for the command" windows_msvc clippy --quiet --locked -p fencelock-cli -- -D warnings
part "the command" test_command
part "the scenarios on servers" test_scenarios "${on_servers[@]}"
FENCELOCK_CONFORMANCE_VIA=tls FENCELOCK_CONFORMANCE_ON=redis part "the scenarios by TLS" test_scenarios "${by_tls[@]}"
FENCELOCK_CONFORMANCE_ON='file' part "the scenarios on a file" test_scenarios "${on_a_file[@]}"

[[ ${#failed[@]} == 0 ]] || fail "on Windows: ${failed[*]}"
