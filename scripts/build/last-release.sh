#!/usr/bin/env bash
# Builds the Python package of the last release into an environment of its own, once, and prints that environment's python.
# conformance/released/commit names the release. After scripts/build/workspace.py, only the release's own crates are compiled.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
commit="$(cat conformance/released/commit)"
git cat-file -e "$commit^{commit}" 2>/dev/null ||
    fail "this clone lacks the last release; run: git fetch --depth 1 origin $commit"
folder="$CARGO_TARGET_DIR/releases/$commit"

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
    scripts/setup/setup.sh rust
    rm -rf "$folder"
    mkdir -p "$folder/source"
    git archive "$commit" | tar --extract --directory "$folder/source"
    # fencelock-features gives the dependencies the features that they have in our build, so that the copies match.
    local crates packages=(--locked --manifest-path "$folder/source/Cargo.toml" -p fencelock-python -p fencelock-features)
    # Cargo prints a path in parentheses after each crate of the workspace.
    crates="$(cargo tree --quiet "${packages[@]}" --edges no-dev --prefix none | grep -v '(/' | cut -d ' ' -f 1 | sort -u)"
    # shellcheck disable=SC2086 # One argument for each crate.
    copy_dependencies "$CARGO_TARGET_DIR/debug" "$folder/target/debug" $crates
    CARGO_TARGET_DIR="$folder/target" CARGO_INCREMENTAL=0 CARGO_TERM_COLOR=never PYO3_NO_PYTHON=1 \
        cargo build "${packages[@]}" --lib >"$folder/build.log" 2>&1 || {
        cat "$folder/build.log"
        fail "could not build the release $commit"
    }
    grep -qF "($folder/source/core)" "$folder/build.log" || fail "cargo did not compile the release's engine: $folder/build.log"
    "$(find_python)" -m venv --without-pip "$folder/venv"
    "$folder/venv/bin/python" "$folder/source/scripts/build/copy_python.py" "$folder/target/debug/lib_native.so"
    rm -rf "$folder/source" "$folder/target"
    # The checksum shows that the build is complete, and that nothing has replaced the native module since.
    sha256sum "$folder"/venv/lib/python*/site-packages/fencelock/*.so >"$folder/module.sha256"
}

mkdir -p "$CARGO_TARGET_DIR/releases"
lock "$folder.lock"
if ! is_current "$folder/module.sha256" || [[ ! -x "$folder/venv/bin/python" ]]; then build >&2; fi
echo "$folder/venv/bin/python"
