#!/usr/bin/env bash
# Builds the Python package of a released commit into an environment of its own, once, and prints that environment's python.
#   last-release.sh [COMMIT]    without an argument: the last release, which conformance/released/commit names
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
wanted="${1:-$(cat conformance/released/commit)}"
commit="$(git rev-parse --quiet --verify "$wanted^{commit}" 2>/dev/null)" ||
    fail "this checkout lacks the released commit $wanted; in a shallow clone, run: git fetch --depth 1 origin $wanted"
folder="$CARGO_TARGET_DIR/releases/$commit"
host="$(rustc --print host-tuple)"

# Copies the release's compiled registry crates from one cargo target folder to another. The release must not be built in
# our own target folder: cargo identifies workspace crates by relative path and checks them by file time, so it would
# confuse old and new code. Cargo still checks each copy, and rebuilds what does not match.
copy_dependencies() (
    [[ -d "$1/.fingerprint" ]] || exit 0
    mkdir -p "$2"/{.fingerprint,build,deps}
    # Cargo holds this lock while it writes to the folder.
    lock "$1/.cargo-lock"
    shopt -s nullglob
    for crate in "${@:3}"; do
        for unit in "$1/.fingerprint/$crate"-????????????????; do
            cp -a "$unit" "$2/.fingerprint"
            for file in "$1"/{build,deps}/*-"${unit##*-}"{,.*}; do
                [[ ! -e "$file" ]] || cp -a "$file" "$2/${file#"$1/"}"
            done
        done
    done
)

build() {
    say "building the Python package of the release ${commit:0:8}"
    scripts/setup/setup.sh rust venv
    rm -rf "$folder"
    mkdir -p "$folder/source"
    git archive "$commit" | tar --extract --directory "$folder/source"
    local crates
    # Cargo prints a path in parentheses after each crate of the workspace.
    crates="$(cargo tree --quiet --locked --manifest-path "$folder/source/python/Cargo.toml" --edges no-dev --prefix none |
        grep -v '(/' | cut -d ' ' -f 1 | sort -u)"
    # shellcheck disable=SC2086 # One argument for each crate.
    for profile in debug "$host/debug"; do copy_dependencies "$CARGO_TARGET_DIR/$profile" "$folder/target/$profile" $crates; done
    # The interpreter, target and profile are those of scripts/build/python.sh, so that the copies match.
    "$VENV/bin/python" -m venv --without-pip "$folder/venv"
    local packages
    packages="$("$folder/venv/bin/python" -c 'import sysconfig; print(sysconfig.get_path("platlib"))')"
    CARGO_TARGET_DIR="$folder/target" CARGO_BUILD_TARGET="$host" CARGO_INCREMENTAL=0 MATURIN_PEP517_ARGS="--profile dev --locked" \
        pip_install --verbose --target "$packages" "$folder/source/python" >"$folder/build.log" 2>&1 || {
        cat "$folder/build.log"
        fail "could not build the release $commit"
    }
    grep -qF "($folder/source/core)" "$folder/build.log" || fail "cargo did not compile the release's engine: $folder/build.log"
    rm -rf "$folder/source" "$folder/target"
    # The checksum shows that the build is complete, and that nothing has replaced the native module since.
    sha256sum "$packages"/fencelock/*.so >"$folder/module.sha256"
}

mkdir -p "$CARGO_TARGET_DIR/releases"
lock "$folder.lock"
if ! is_current "$folder/module.sha256" || [[ ! -x "$folder/venv/bin/python" ]]; then build >&2; fi
echo "$folder/venv/bin/python"
