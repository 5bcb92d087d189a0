#!/usr/bin/env bash
# Installs this machine's packages from dist/ (or DIST) without Rust, as users do, and runs the pages' examples. It prints
# each package's sizes, and the time to install it and take a first lock.
#   test-dist.sh [--redis] [PART…]    parts: python node command c gem jar; by default the first four
# The examples run on a file, and with --redis also on a private Redis.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
dist="$(cd "${DIST:-dist}" && pwd)" host="$(rustc --print host-tuple)"
# shellcheck source=scripts/release/first_lock.sh
source scripts/release/first_lock.sh
forbid_rust
[[ "${1:-}" != --redis ]] || { start_redis && shift; }
[[ "$host" == *-windows-* ]] && bin=Scripts || bin=bin

pip_install() { "venv/$bin/python" -m pip install --quiet --no-index "$1"; }
# Prints the wheel that pip chooses for this machine.
wheel_of() {
    [[ -d venv ]] || "${PYTHON:-python3}" -m venv venv
    "venv/$bin/python" -m pip download --quiet --no-index --find-links "$dist" --only-binary :all: --dest "$1" "$1" >&2
    echo "$1"/*.whl
}

python_lock() { pip_install "$1" && on_each_store "venv/$bin/python" -W error example.py; }
check_python() {
    example python README.md example.py
    first_lock Python python_lock "$(wheel_of fencelock)"
    sizes Python "$(find venv -type d -name fencelock)" fencelock
}

# Sets `packages` to an npm package and the one of this platform.
npm_packages() {
    local platform
    platform="$(node -p '[process.platform, process.arch].join("-")')"
    platform="${platform/win32/windows}"
    [[ "$platform" != linux-* ]] || platform+=-gnu
    packages=("$dist/$1-$version.tgz" "$dist/$1-$platform-$version.tgz")
}
# The packages of other platforms are in no registry yet.
npm_install() { npm install --silent --offline --no-audit --no-fund --omit=optional "${packages[@]}"; }

node_lock() (cd node && npm_install && FENCELOCK_MODULE=native on_each_store node example.mjs)
check_node() {
    npm_project node
    npm_packages fencelock
    first_lock Node node_lock
    sizes Node node/node_modules "${packages[@]}"
}

pip_command_lock() { pip_install "$1" && on_each_store "venv/$bin/fencelock" run a -- git --version; }
npm_command_lock() (cd command && npm_install && on_each_store node_modules/.bin/fencelock run a -- git --version)
check_command() {
    first_lock "the command by pip" pip_command_lock "$(wheel_of fencelock-cli)"
    sizes "the command by pip" "venv/$bin"/fencelock* fencelock-cli
    npm_project command
    npm_packages fencelock-cli
    first_lock "the command by npm" npm_command_lock
    sizes "the command by npm" command/node_modules "${packages[@]}"
}

# shellcheck disable=SC2046 # the flags are words
c_lock() {
    tar -xzf - -C c --strip-components=1 <"$1"
    case "$host" in
    *-linux-*) cc -Wall -Werror lock.c -o lock $(pkg-config --cflags --libs fencelock) -Wl,-rpath,"$work/c/lib" ;;
    *-darwin) cc -Wall -Werror lock.c -o lock -Ic/include -Lc/lib -lfencelock -Wl,-rpath,"$work/c/lib" ;;
    *) clang lock.c -o lock.exe -Ic/include c/lib/fencelock_c.dll.lib && cp c/lib/*.dll . ;;
    esac
    ./lock
}
check_c() {
    local archive="$dist/fencelock-c-$version-$host.tar.gz"
    mkdir c
    cp "$ROOT/bindings/c/examples/lock.c" .
    export PKG_CONFIG_PATH="$work/c/lib/pkgconfig"
    first_lock C c_lock "$archive"
    sizes C c "$archive"
    [[ "$host" != *-linux-* ]] || run_c_programs "$work/c"
}

gem_lock() {
    gem install --silent --local --ignore-dependencies --no-document --install-dir gems "$1"
    GEM_PATH="$work/gems:$(gem env path)" on_each_store ruby -W "$ROOT/bindings/ruby/examples/lock.rb"
}
check_gem() {
    local gem
    gem="$dist/fencelock-$version-$(ruby -e 'print Gem::Platform.local.then { "#{_1.cpu}-#{_1.os}" }').gem"
    first_lock Ruby gem_lock "$gem"
    sizes Ruby gems/gems "$gem"
}

check_jar() {
    local jar
    jar="$(maven_group_folder)/fencelock/$version/fencelock-$version.jar"
    jar --extract --file "$dist/fencelock-maven-$version.zip" "$jar"
    copy_jar_dependencies
    cp "$jar" jars
    first_lock Java java_lock
    echo "Java: $(kilobytes "$jar") kB to download, $(kilobytes jars) kB with its dependencies"
    [[ "$host" == *-linux-* ]] || return 0
    # A JVM that appears to run on musl must load the musl library. Give it this machine's library under that name.
    jar --extract --file "$jar"
    local folder="linux-${host%%-*}"
    folder="${folder/_/-}"
    install -D "$folder/libfencelock_uniffi.so" "as-musl/$folder/libfencelock_uniffi_musl.so"
    install -D /dev/null "as-musl/$folder/libfencelock_uniffi.so"
    cc -shared -x c /dev/null -o ld-musl-empty.so
    LD_PRELOAD="$work/ld-musl-empty.so" java_lock -cp 'as-musl:jars/*'
}

[[ $# != 0 ]] || set -- python node command c
for part; do
    declare -F "check_$part" >/dev/null || fail "there is no part $part; the top of $0 lists them"
    "check_$part"
done
