#!/usr/bin/env bash
# Builds the Python package of the last release into an environment of its own, once, and prints that environment's python.
# conformance/released/commit names the release.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
commit="$(cat conformance/released/commit)"
git cat-file -e "$commit^{commit}" 2>/dev/null ||
    fail "this clone lacks the last release; run: git fetch --depth 1 origin $commit"
folder="$CARGO_TARGET_DIR/releases/$commit"

build() {
    say "building the Python package of the release ${commit:0:8}"
    scripts/setup/setup.sh rust
    rm -rf "$folder"
    mkdir -p "$folder/source"
    git archive "$commit" | tar --extract --directory "$folder/source"
    # The release gets a target folder of its own: cargo identifies workspace crates by relative path and checks them by file
    # time, so it would confuse old and new code.
    CARGO_TARGET_DIR="$folder/target" CARGO_INCREMENTAL=0 CARGO_TERM_COLOR=never PYO3_NO_PYTHON=1 \
        cargo build --locked --manifest-path "$folder/source/Cargo.toml" -p fencelock-python --lib >"$folder/build.log" 2>&1 || {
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
