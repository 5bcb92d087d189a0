#!/usr/bin/env bash
# Checks form and types of every language here; with --fix, puts right what can be. `setup.sh lint` brings the tools.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
bin="$VENV/bin"
fix="${1:-}"
# Scripts import the package, which need not be built for it.
export MYPYPATH="$ROOT/python/python"
# With one cache for all its runs, mypy reads each library once.
export MYPY_CACHE_DIR="$CARGO_TARGET_DIR/mypy"
# As setup.sh builds for the tests.
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
# Go modules have what they are built with in their own folder.
go_header=bindings/go/internal/native/fencelock.h
# The header is as cbindgen writes it; what is released stays as it was.
mapfile -t c_files < <(git ls-files '*.c' '*.h' '*.hpp' '*.cpp' ':!include/fencelock.h' ":!$go_header" ':!conformance/released')
mapfile -t shell_files < <(git ls-files '*.sh' .ci/run 'docs/examples/migrating/*/run' 'conformance/suites/*/run')
# python/ has settings of its own; these are the programs outside it.
biome=(node/node_modules/.bin/biome check --config-path=scripts/lint/biome.json)
biome_files=(docs/site.css docs/site.js node/lib node/scripts node/test bindings/cli/npm conformance/drivers bench/adapters/node)
biome_files+=(docs/examples/migrating/{ioredis,node-redis,redlock,redis-semaphore} conformance/suites/redlock4)
# rslock's adapter is a workspace of its own.
rslock=(--manifest-path bench/adapters/rslock/Cargo.toml)
go_folders=(scripts bench/adapters/go bindings/go conformance/drivers/go conformance/suites docs/examples/migrating)
ruff_outside=(--config scripts/lint/ruff.toml --extend-exclude conformance/released bench bindings/c bindings/cli conformance docs/examples/migrating scripts)

scripts/setup/setup.sh lint
# The build of Node's native module writes its declarations, which the TypeScript may already rely on.
[[ "$fix" != --fix ]] || (cd node && is_current sources.sha256) || scripts/build/node.sh
scripts/build/node.sh lib

# The program that writes the C header. With the workspace's features it is the one that the tests build.
header="$CARGO_TARGET_DIR/debug/fencelock-header"
build_header=(cargo build --quiet --locked --workspace --bin fencelock-header)

if [[ "$fix" == --fix ]]; then
    "${build_header[@]}"
    "$header"
    cp include/fencelock.h "$go_header"
    cargo fmt --all
    cargo fmt "${rslock[@]}"
    cargo fmt --manifest-path bindings/uniffi/generate/Cargo.toml
    scripts/build/uniffi.sh
    "${GO%go}gofmt" -w "${go_folders[@]}"
    rubocop --autocorrect --format quiet bindings/ruby bindings/fencelock.gemspec conformance/drivers/ruby.rb scripts/lint/api docs/examples/migrating || true
    "${biome[@]}" --write "${biome_files[@]}"
    clang-format -i "${c_files[@]}"
    "$bin/ruff" check --fix --quiet "${ruff_outside[@]}" || true
    "$bin/ruff" format "${ruff_outside[@]}"
    (cd python && { "$bin/ruff" check --fix --quiet . || true; } && "$bin/ruff" format .)
    scripts/build/wasm.sh --fix
    exit
fi

failed=()
# Runs one check in a folder; the rest go on if it fails, so that one run shows all there is.
check() {
    local folder="$1"
    shift
    echo "-- ${*##*/}"
    (cd "$folder" && "$@") || failed+=("$* (in $folder)")
}

# The engine's side of the Node package, which its build writes.
declarations() {
    is_current sources.sha256 || {
        echo "node/lib/native.d.ts is older than node/src; run make fmt, or build the package"
        false
    }
}

go_format() {
    local unformatted
    unformatted="$("${GO%go}gofmt" -l "${go_folders[@]}")"
    [[ -z "$unformatted" ]] || { echo "not as gofmt writes it: $unformatted" && false; }
}

check . "$bin/python" scripts/lint/architecture.py
check . "$bin/python" scripts/lint/layers.py
check . "$bin/python" scripts/test/protocol_rules.py --texts
check . "$bin/python" scripts/lint/words.py
check . "$bin/python" conformance/docs/check_migrating.py --only-docs
check . "$bin/python" scripts/build/pictures.py --check
check . shellcheck -x "${shell_files[@]}"
check . clang-format --dry-run -Werror "${c_files[@]}"
check . "$bin/ruff" check --quiet "${ruff_outside[@]}"
check . "$bin/ruff" format --check --quiet "${ruff_outside[@]}"
check python "$bin/ruff" check --quiet .
check python "$bin/ruff" format --check --quiet .
check scripts "$bin/mypy" --strict .
check bench env MYPYPATH="../scripts:$MYPYPATH" "$bin/mypy" --strict .
check conformance "$bin/mypy" --strict drivers
check . "$bin/mypy" --config-file scripts/lint/mypy-examples.ini \
    conformance/suites/{pytest_results.py,redis-py,django-redis} docs/examples/migrating/{redis-py,redis-py-asyncio,django}
check . "$bin/mypy" --config-file scripts/lint/mypy-examples.ini conformance/suites/filelock \
    docs/examples/migrating/{celery,fastapi,filelock,pytest,trio}
check bindings/cli "$bin/mypy" --strict tests
check bindings/cli env MYPYPATH=tests "$bin/mypy" --strict wine
check python "$bin/mypy"
check . cmp include/fencelock.h "$go_header"
check . scripts/build/wasm.sh --check
check . scripts/build/uniffi.sh --check
check . "${biome[@]}" "${biome_files[@]}"
check node node_modules/.bin/tsc --noEmit -p tsconfig.build.json
check node node_modules/.bin/tsc --noEmit -p tsconfig.json
check node declarations
check . cargo fmt --all --check
check . cargo fmt "${rslock[@]}" --check
check . go_format
# What needs the C library is vetted by test-go.sh.
CGO_ENABLED=0 check bindings/go vet_go
check . rubocop --format quiet bindings/ruby bindings/fencelock.gemspec conformance/drivers/ruby.rb scripts/lint/api docs/examples/migrating
# What was released stays.
check . scripts/lint/api.sh
# These come last, as they wait while cargo builds the tests.
check . "${build_header[@]}"
check . "$header" --check
check . cargo clippy --locked --workspace --all-targets -- -D warnings
check . cargo clippy --locked -p fencelock --no-default-features --lib --test without_features -- -D warnings
if has_wasm_target; then
    check . cargo clippy --locked -p fencelock-wasm --target wasm32-unknown-unknown -- -D warnings
else
    echo "NOT CHECKED: fencelock-wasm, as Rust for wasm32-unknown-unknown is missing"
fi

[[ ${#failed[@]} == 0 ]] || {
    printf 'lint failed: %s\n' "${failed[@]}" >&2
    exit 1
}
say "lint: all clean"
