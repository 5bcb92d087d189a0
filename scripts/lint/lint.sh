#!/usr/bin/env bash
# Checks format, types and links. Prints only what fails, and then the number of checks.
#   lint.sh [PART…]                  checks these parts, or all, and installs only their tools
#   lint.sh --only format [PART…]    checks only the format and the generated files; `--only lint` checks the rest
#   lint.sh --fix [PART…]            formats, applies the linters' own fixes, and writes stale headers and declarations
# shellcheck disable=SC2317 # The part's name selects the function.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
# `generated` comes after the formatters, whose changes make generated files stale.
all_parts=(docs reference shell workflows c python node go jvm ruby rust generated)
bin="$VENV/bin"
export FENCELOCK_PROFILE="${FENCELOCK_PROFILE:-dev}"
passed=0 failed=0

# Runs a command, and shows its output if it fails. The run continues, so that it reports every failure.
attempt() {
    local output command="$*"
    output="$("$@" 2>&1 </dev/null)" && return
    command="${command//$ROOT\//}"
    printf 'FAILED %s: %s\n%s\n\n' "$part" "${command:0:160}" "$output"
    failed=$((failed + 1))
    return 1
}
check() { ! attempt "$@" || passed=$((passed + 1)); }
inside() (cd "$1" && "${@:2}")

# Runs a command with the files that match git's pathspecs, committed or not: with_files COMMAND… -- PATHSPEC…
# What earlier releases have stored is excluded, as it must not change.
with_files() {
    local command=() files=() file
    while [[ "$1" != -- ]]; do command+=("$1") && shift; done
    while IFS= read -r file; do
        [[ ! -f "$file" ]] || files+=("$file")
    done < <(git ls-files --cached --others --exclude-standard "$@" ':!conformance/released/stores')
    [[ ${#files[@]} != 0 ]] || fail "no file matches ${*:2}"
    "${command[@]}" "${files[@]}"
}

lint_docs() {
    check "$bin/python" scripts/lint/links.py
    check "$bin/python" scripts/lint/architecture.py
    check "$bin/python" scripts/lint/outside_core.py
    check "$bin/python" scripts/test/protocol_rules.py --texts
    check "$bin/python" scripts/test/planted_bugs.py --texts
    check "$bin/python" -m pytest -q -m 'not long' conformance/docs/test_migrating.py
}

lint_reference() { check scripts/build/reference.sh --check; }

lint_shell() {
    check with_files shellcheck -x -- '*.sh' .ci/run 'docs/examples/migrating/*/run' 'conformance/suites/*/run'
    check "$(find_python)" scripts/lint/tools.py
}

lint_workflows() { check "$(tool_folder actionlint)/bin/actionlint"; }

header=include/fencelock.h
# A Go module must have all that it is built from in its own folder.
go_header=bindings/go/internal/native/fencelock.h
clang_format() { with_files clang-format-22 "$@" -- '*.c' '*.h' '*.hpp' '*.cpp' ":!$header" ":!$go_header"; }
format_c() { check clang_format --dry-run -Werror; }
lint_c() { check "$(find_python)" scripts/lint/api/c.py; }
fix_c() { check clang_format -i; }

# python/ has settings of its own. Some files in docs/examples/postgres are only whole with their page's example.
ruff_elsewhere() { with_files "$bin/ruff" "$@" --quiet --config scripts/lint/ruff.toml -- '*.py' ':!python' ':!docs/examples/postgres'; }
# Programs import the package from its sources, so that it need not be built. With one cache, mypy reads each library once.
mypy() { MYPYPATH="$ROOT/python/python:$ROOT/scripts:${IMPORTS:-}" "$bin/mypy" --cache-dir "$CARGO_TARGET_DIR/mypy" "$@"; }
format_python() {
    check ruff_elsewhere check
    check ruff_elsewhere format --check
    check inside python "$bin/ruff" check --quiet .
    check inside python "$bin/ruff" format --check --quiet .
}
lint_python() {
    local folder
    check "$bin/python" scripts/lint/layers.py python
    check inside python mypy
    # These folders are no packages, and some of their modules have the same names.
    for folder in $(with_files dirname -- 'scripts/*.py' 'demo/*.py' 'conformance/docs/*.py' | sort -u); do
        check mypy --strict --exclude 'test_(runner|plan|setup)\.py' "$folder"
    done
    check inside bench mypy --strict .
    check inside conformance mypy --strict drivers
    check inside bindings/cli mypy --strict tests
    IMPORTS=tests check inside bindings/cli mypy --strict wine
    check mypy --config-file scripts/lint/mypy-examples.ini \
        conformance/suites/{pytest_results.py,redis-py,django-redis} docs/examples/migrating/{redis-py,redis-py-asyncio,django}
    check mypy --config-file scripts/lint/mypy-examples.ini \
        conformance/suites/filelock docs/examples/migrating/{celery,fastapi,filelock,pytest,trio}
    attempt "$bin/python" conformance/docs/write_examples.py "$CARGO_TARGET_DIR/manual-examples" || return 0
    check mypy --config-file scripts/lint/mypy-examples.ini "$CARGO_TARGET_DIR/manual-examples"
}
fix_python() {
    check ruff_elsewhere check --fix-only
    check ruff_elsewhere format
    check inside python "$bin/ruff" check --fix-only --quiet .
    check inside python "$bin/ruff" format --quiet .
}

biome() {
    node/node_modules/.bin/biome check --config-path=scripts/lint/biome.json "$@" \
        docs/site.{css,js} scripts/build/reference node/{lib,scripts,test} bindings/cli/npm conformance/{docs,drivers,suites/redlock4} bench/adapters/node \
        docs/examples/migrating/{ioredis,node-redis,redlock,redis-semaphore} scripts/test
}
format_node() { check biome; }
lint_node() {
    attempt scripts/build/node.sh lib || return 0
    check inside node node_modules/.bin/tsc --noEmit -p tsconfig.build.json
    check inside node node_modules/.bin/tsc --noEmit -p tsconfig.json
}
fix_node() {
    # The build of the native module writes its declarations, which the TypeScript may already rely on.
    inside node is_current sources.sha256 || check scripts/build/node.sh
    attempt scripts/build/node.sh lib || return 0
    check biome --write
}

gofmt() { with_files "$("$GO" env GOROOT)/bin/gofmt" "$@" -- '*.go' ':!bindings/go/internal/module' ':!docs/examples/postgres'; }
is_go_formatted() {
    local differences
    differences="$(gofmt -d)" && [[ -z "$differences" ]] && return
    echo "$differences"
    return 1
}
format_go() { check is_go_formatted; }
lint_go() {
    check scripts/lint/go-systems.sh
    # The tests of Go vet what needs the C library.
    CGO_ENABLED=0 check inside bindings/go vet_go
}
fix_go() { check gofmt -w; }

# Runs a tool from Maven Central: jvm_tool NAME CLASS ARGUMENT…. It ends before HotSpot's second compiler pays off.
jvm_tool() { java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$(tool_folder "$1")/lib/*" "${@:2}"; }
ktlint() { with_files jvm_tool ktlint com.pinterest.ktlint.Main --relative "$@" -- '*.kt' ':!*/generated/*'; }
checkstyle() { with_files jvm_tool checkstyle com.puppycrawl.tools.checkstyle.Main -c scripts/lint/checkstyle.xml -- '*.java'; }
format_jvm() { check ktlint; }
lint_jvm() { check checkstyle; }
fix_jvm() { check ktlint --format; }

run_rubocop() { with_files rubocop --force-exclusion --format quiet "$@" -- '*.rb' '*.gemspec' '*/Gemfile' ':!docs/examples/postgres'; }
format_ruby() { check run_rubocop; }
lint_ruby() { check scripts/lint/ruby-types.sh; }
fix_ruby() { check run_rubocop --autocorrect; }

# These crates are workspaces of their own.
manifests=(Cargo.toml bench/adapters/rslock/Cargo.toml bindings/uniffi/generate/Cargo.toml)
cargo_fmt() {
    local manifest
    for manifest in "${manifests[@]}"; do check cargo fmt --all --manifest-path "$manifest" "$@"; done
}
# Without the variable, clippy and the tests' build would make each other compile PyO3 again.
clippy() { PYO3_NO_PYTHON=1 cargo clippy --quiet --locked "$@" -- -D warnings; }
format_rust() { cargo_fmt --check; }
lint_rust() {
    check "$(find_python)" scripts/lint/layers.py core
    check "$(find_python)" scripts/build/workspace.py --check
    # The packages turn on all features of the core but `aws-lc-rs`, which `make test-all` checks.
    check clippy --workspace --all-targets --no-default-features
    check clippy -p fencelock-wasm --target wasm32-unknown-unknown
    RUSTDOCFLAGS="-D warnings" check cargo doc --quiet --locked --no-deps -p fencelock --no-default-features \
        --features embedded,kubernetes,metrics,postgres,redis,ring
}
fix_rust() { cargo_fmt; }

write_header() { cargo run --quiet --locked -p fencelock-header -- "$@"; }
are_node_declarations_current() {
    inside node is_current sources.sha256 || fail "node/lib/native.d.ts is older than node/src; run make fmt, or build the package"
}
format_generated() {
    check write_header --check
    check cmp "$header" "$go_header"
    check are_node_declarations_current
    check scripts/build/uniffi.sh --check
    check scripts/build/wasm.sh --check
    check scripts/release/release.sh manifests
    check "$(find_python)" scripts/build/pictures.py --check
}
fix_generated() {
    check write_header
    check cp "$header" "$go_header"
    inside node is_current sources.sha256 || check scripts/build/node.sh
    check scripts/build/uniffi.sh
}

actions=(format lint)
case "${1:-} ${2:-}" in
"--fix "*) actions=(fix) && shift ;;
"--only format" | "--only lint") actions=("$2") && shift 2 ;;
esac
[[ $# != 0 ]] || set -- "${all_parts[@]}"
for part in "$@"; do
    [[ " ${all_parts[*]} " == *" $part "* ]] || fail "usage: lint.sh [--fix | --only format|lint] [PART…]; $part is none of the parts: ${all_parts[*]}"
done
for action in "${actions[@]}"; do
    for part in "$@"; do
        # Some parts have no format, or no other lint.
        declare -F "${action}_$part" >/dev/null || continue
        attempt scripts/setup/setup.sh "${action/fix/format}_$part" || continue
        # The setup may have installed Go.
        # shellcheck source=scripts/common.sh
        source scripts/common.sh
        "${action}_$part"
    done
done
echo "$passed passed, $failed failed"
[[ "$failed" == 0 ]]
