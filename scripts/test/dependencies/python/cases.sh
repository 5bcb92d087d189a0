# The Python package's extras, trio as docs/languages/python.md allows it, and the build requirement. Sourced by dependencies.sh.
# shellcheck shell=bash disable=SC2154 # dependencies.sh sets `here`.

scripts/build/python.sh
uv="$(tool_folder uv)/bin/uv"

# install_requirements RESOLUTION ARGUMENT…: installs into a new environment in the current folder.
install_requirements() {
    "$uv" venv --quiet --python "$VENV/bin/python" .venv
    "$uv" pip install --quiet --resolution "$@"
}

use_extras() {
    local trio api
    trio="$(grep -oP 'trio \K[0-9.]+(?= or later)' "$ROOT/docs/languages/python.md")"
    install_requirements "$1" --requirements "$ROOT/python/pyproject.toml" --all-extras "trio>=$trio"
    # Each version of the SDK requires the API of the same version.
    api="$("$uv" pip freeze --quiet | grep '^opentelemetry-api==')"
    "$uv" pip install --quiet "$api" opentelemetry-sdk
    cp -r "$VENV"/lib/python3*/site-packages/*fencelock* .venv/lib/python3*/site-packages
    .venv/bin/python -W error "$here/take_lock.py"
}

# Without FENCELOCK_LONG, maturin only reads our settings and writes the package's metadata.
use_build_requirement() {
    python3 -c 'import sys, tomllib; print(*tomllib.load(sys.stdin.buffer)["build-system"]["requires"], sep="\n")' \
        <"$ROOT/python/pyproject.toml" >requirements.txt
    install_requirements "$1" --requirements requirements.txt
    local options=(--manifest-path "$ROOT/python/Cargo.toml" --interpreter "$VENV/bin/python" --locked --profile dev)
    export CARGO_TARGET_DIR="$CARGO_TARGET_DIR/dependencies/maturin"
    .venv/bin/maturin pep517 write-dist-info --metadata-directory . "${options[@]}"
    grep -q '^Provides-Extra: otel' fencelock-*.dist-info/METADATA
    if is_long; then
        .venv/bin/maturin build --quiet --compatibility linux --out . "${options[@]}"
        "$uv" pip install --quiet fencelock-*.whl
        .venv/bin/python -c 'import fencelock; fencelock.connect("memory:").lock("a").acquire().release()'
    fi
    .venv/bin/maturin --version
}

check "oldest extras" use_extras lowest-direct
check "newest extras" use_extras highest
check "oldest build requirement" use_build_requirement lowest-direct
check "newest build requirement" use_build_requirement highest
