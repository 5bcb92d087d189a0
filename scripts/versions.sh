#!/usr/bin/env bash
# Installs the oldest or the newest version of a language, unless it is there, and prints the folder that has its `bin`.
# versions.sh NAME: that version. Without a name, it prints all names. scripts/nodes.sh installs the versions of Node.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/common.sh"

declare -A releases=(
    [python-3.11]='python=3.11.*'
    [python-3.14]='python=3.14.8=*_cp314'
    [python-3.14t]='python=3.14.7=*_cp314t'
    [python-3.15]='python=3.15.1=*_cp315'
    [ruby-3.1]='ruby=3.1.*'
    [ruby-4.0]='ruby=4.0.6'
    [jdk-17]='openjdk=17'
    [jdk-25]='openjdk=25'
    [go-1.24]='go1.24.0'
    [go-1.26]='go1.26.8'
    [rust-1.88]='rust=1.88.0'
)
[[ $# != 0 ]] || { printf '%s\n' "${!releases[@]}" | sort && exit; }
name="$1"
release="${releases[$name]:-}"
[[ -n "$release" ]] || fail "there is no version $name; scripts/versions.sh names all"
into="$CARGO_TARGET_DIR/versions/$name"

# Each of these packages has a module for its own Python. Constraints give the versions of .venv.
install_python_tools() {
    local tools=(pytest redis valkey uvloop eventlet celery django{,-redis,-valkey} fastapi filelock gunicorn trio trustme mypy
        opentelemetry-{sdk,instrumentation})
    # gevent has no build for free-threaded Python.
    [[ "$name" == *t ]] || tools+=(gevent)
    cmp -s python/requirements-dev.lock "$into/.tools-stamp" && return
    "$into/bin/python" -m pip --quiet --disable-pip-version-check --no-input install --root-user-action ignore --no-compile \
        --constraint <(grep -oE '^[A-Za-z0-9._-]+==[^ ;]+' python/requirements-dev.lock) "${tools[@]}"
    cp python/requirements-dev.lock "$into/.tools-stamp"
}

# The gem ffi has a part in C, which must be built for each Ruby. Its source is that of Debian 13, as other gems are Debian's.
install_ffi() (
    export GEM_HOME="$into/share/rubygems"
    ! "$into/bin/ruby" -rffi -e '' 2>/dev/null || exit 0
    work="$(mktemp -d)"
    trap 'rm -rf "$work"' EXIT
    cd "$work"
    mkdir -p lists/partial ffi
    echo 'deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main' >sources.list
    apt=(apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists"
        -o Dir::Cache="$work")
    "${apt[@]}" update
    "${apt[@]}" source --only-source --download-only ruby-ffi/trixie
    tar --extract --file ruby-ffi_*.orig.tar.* --directory ffi --strip-components 1
    cd ffi
    # The gemspec asks git for the files.
    sed -i '/s\.files = /,/s\.extensions/c s.files = Dir["{lib,ext}/**/*"]; s.extensions << "ext/ffi_c/extconf.rb"' ffi.gemspec
    # This Ruby calls the tools by the names that they have at conda-forge.
    mkdir "$work/bin"
    for tool in cc gcc pkg-config; do ln -s "$(command -v "$tool")" "$work/bin/$(uname -m)-conda-linux-gnu-$tool"; done
    PATH="$into/bin:$work/bin:$PATH"
    gem build --silent --output ffi.gem ffi.gemspec
    gem install --quiet --local --no-document ffi.gem -- --enable-system-libffi
)

if [[ "$name" == go-* ]]; then
    # Go fetches another toolchain as a module.
    GOTOOLCHAIN="$release" "$GO" env GOROOT
    exit
fi
conda_forge "$into" "$release"
case "$name" in
python-*) install_python_tools >&2 ;;
ruby-*) install_ffi >&2 ;;
jdk-*) into="$into/lib/jvm" ;;
esac
echo "$into"
