"""Every step of the test runs, and the groups that the Makefile's targets run."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator

import targets
from reports import CARGO, GO, MINITEST, NODE, PYTEST, SCRIPT, SUREFIRE
from steps import Pool, Step

_LONG = os.environ.get("FENCELOCK_LONG") == "1"
# Without --workspace, cargo would choose other features, and build everything once more.
_CARGO_TEST = "cargo test --locked --workspace"
# Tests of the first tier get this, so that they fail everywhere if they need one of these servers.
_ONLY_REDIS = "FENCELOCK_POSTGRES_BIN=/nonexistent FENCELOCK_ZOOKEEPER=/nonexistent"


def _setup(part: str) -> Step:
    return Step(f"setup-{part}", f"scripts/setup/setup.sh {part}", Pool.DOWNLOAD)


def _build(name: str, command: str, needs: str = "", pool: Pool = Pool.CARGO) -> Step:
    return Step(f"build-{name}", command, pool, ["setup-rust", *needs.split()])


def _build_tests(name: str, selected: str) -> Step:
    return _build(name, f"{_CARGO_TEST} --no-run {selected}")


def _cargo(name: str, selected: str, needs: str, tests: str = "", environment: str = "") -> Step:
    command = f"{environment} {_CARGO_TEST} --no-fail-fast {selected} --"
    return Step(name, command, Pool.TESTS, needs.split(), CARGO, tests)


def _scenarios(name: str, needs: str, **choice: str) -> Step:
    variables = [f"FENCELOCK_CONFORMANCE_{key.upper()}={value}" for key, value in choice.items()]
    command = f"{' '.join(variables)} {_CARGO_TEST} --test scenarios --"
    required = ["build-scenarios", "setup-redis", "setup-core", *needs.split()]
    # Scenarios start thousands of processes, which need every core.
    return Step(name, command, Pool.TESTS, required, CARGO, weight=4)


def _pytest(name: str, folder: str, tests: str, needs: str, workers: int = 0) -> Step:
    command = (
        f'cd {folder}; FENCELOCK_CLI="$CARGO_TARGET_DIR/debug/fencelock" "$VENV/bin/python"'
        ' -m pytest -q --rootdir=. -o junit_family=xunit1 --junitxml="$results/pytest.xml"'
    )
    selection = f"-n {workers} --dist worksteal {tests}" if workers else tests
    required = ["setup-pytest", *needs.split()]
    return Step(name, command, Pool.TESTS, required, PYTEST, selection, weight=1 + (workers > 3))


NODE_TEST = (
    'FENCELOCK_RESULTS="$results" "${FENCELOCK_NODE:-node}" --test --test-concurrency=4'
    ' --import="$ROOT/scripts/test/runner/node-preload.mjs"'
    " --test-reporter=spec --test-reporter-destination=stdout"
    ' --test-reporter="$ROOT/scripts/test/runner/node-reporter.mjs"'
    ' --test-reporter-destination="$results/node.jsonl"'
)
"""The command that runs tests in Node, and reports them as `reports.NODE` expects."""


def _node(name: str, files: str, environment: str = "") -> Step:
    # Each of the many processes would spend a third of its start on extra certificates.
    command = f"cd node; unset NODE_EXTRA_CA_CERTS; {environment} {NODE_TEST}"
    # A long test makes certificates with a package of .venv.
    needs = ["setup-redis", "build-node", "build-programs", *["setup-pytest"] * _LONG]
    return Step(name, command, Pool.TESTS, needs, NODE, f"build/test/{files}.test.mjs")


def _go(name: str, module: str, options: str, environment: str = "") -> Step:
    command = (
        f'have_go_link_anew; cd bindings/go/{module}; {environment} "$GO" test -json -vet=off'
        f" {options} ./..."
    )
    return Step(name, command, Pool.TESTS, ["setup-redis", "build-go", "build-programs"], GO)


def _jvm(name: str, module: str) -> Step:
    # build-jvm has compiled the tests. Any phase of Maven's would compile all Kotlin again.
    command = (
        f'reports=bindings/jvm/{module}/target/surefire-reports; rm -rf "$reports";'
        """ trap 'cp "$reports"/TEST-*.xml "$results"' EXIT;"""
        f" mvn --batch-mode --file bindings/jvm --projects {module} -DfailIfNoTests"
        ' ${FENCELOCK_JAVA:+"-Djvm=$FENCELOCK_JAVA"} surefire:test'
    )
    return Step(name, command, Pool.TESTS, ["setup-redis", "build-jvm"], SUREFIRE)


def _ruby(name: str, file: str, needs: str = "") -> Step:
    server = 'FENCELOCK_TESTSERVER="$CARGO_TARGET_DIR/debug/fencelock-testserver"'
    command = f"{server} ruby -W bindings/ruby/test/{file} --verbose"
    required = ["setup-redis", "build-ruby", "build-programs", *needs.split()]
    return Step(name, command, Pool.TESTS, required, MINITEST)


def _script(name: str, command: str, needs: str, pool: Pool = Pool.COMPUTE) -> Step:
    return Step(name, command, pool, needs.split(), SCRIPT)


def _on_server(name: str, variable: str, tests: str) -> Iterator[Step]:
    """The engine's tests on a server from conda-forge. `variable` may use its `$folder`."""
    yield Step(f"setup-{name}", f"scripts/setup/tool.sh {name}", Pool.DOWNLOAD)
    needs = f"setup-{name} setup-redis setup-postgres build-core"
    environment = f'folder="$(tool_folder {name})"; {variable}'
    yield _cargo(f"core-on-{name}", "--test engine", needs, tests, environment)


def _names(steps: Iterable[Step]) -> list[str]:
    return [step.name for step in steps if step.framework]


# Each test program of the workspace that no other suite claims is a part of `core`.
_SEARCHES = targets.of("model", "reference", "interleavings", "fuzz")
_SIM = targets.of("sim")
_TORTURE = targets.of("torture")
_C = targets.of("c")
_KUBERNETES = "--test kubernetes"
_CORE = targets.other_than(
    _SEARCHES, _SIM, _TORTURE, _C, _KUBERNETES, "--test scenarios --test postgres"
)
# `--lib` also builds the libraries without tests. To exclude others than these would change the
# features of shared dependencies, and so build those again.
_UNITS = f"--exclude fencelock-python --exclude fencelock-wasm --lib {targets.programs()}"
_PARTS = "rust redis pytest node core c cli go jvm ruby postgres zookeeper torture kubernetes orms"

_BUILDS = [
    *map(_setup, _PARTS.split()),
    _build("python", "scripts/build/python.sh", "setup-pytest"),
    _build("programs", "cargo build --locked --workspace --bin fencelock-testserver"),
    _build("node", "scripts/build/node.sh", "setup-node"),
    _build("cli", "cargo build --locked --workspace --bin fencelock", "build-programs"),
    _build_tests("core", _CORE),
    _build_tests("c", _C),
    _build_tests("kubernetes", _KUBERNETES),
    _build("c-library", "scripts/install/c-library.sh --build"),
    _build_tests("scenarios", "--test scenarios"),
    _build_tests("units", _UNITS),
    _build("ruby", "scripts/build/ruby.sh", "setup-ruby"),
    _build("uniffi", "cargo_native -p fencelock-uniffi"),
    _build("jvm", "scripts/build/jvm.sh", "setup-jvm build-uniffi", Pool.COMPUTE),
    _build("go", "scripts/build/go.sh", "setup-go build-c-library", Pool.COMPUTE),
    _build_tests("searches", f"{_SEARCHES} {_SIM} {_TORTURE} --test postgres"),
]

_NEEDS_SERVER = "postgres or zookeeper"
_PYTHON_SUITES = [_pytest("python", "python", "tests", "setup-redis build-python", workers=6)]
_WASM_TEST_FILES = "deadlock,diagnostics,distributed,error,lock,log,lost,measurements,options,otel"
_WASM_TEST_FILES += ",resume,second-acquire,steps,credentials,fenced,following,passing"
_WASM_TEST_FILES += ",redis-clients,redis-semaphore,redlock,redlock-differential" if _LONG else ""
_NODE_SUITES = [
    _node("node", "*"),
    _node("node-wasm", f"{{{_WASM_TEST_FILES}}}", "FENCELOCK_MODULE=wasm"),
    # The build writes this file, which is also committed.
    _script("node-declarations", "git diff --exit-code -- node/lib/native.d.ts", "build-node"),
]
_CLI_NEEDS = "setup-redis setup-cli build-cli"
_CLI_TESTS = f"-k 'not ({_NEEDS_SERVER} or kubernetes)' tests"
_CLI_SUITES = [_pytest("cli", "bindings/cli", _CLI_TESTS, _CLI_NEEDS, 3)]
_C_SUITES = [
    _cargo("c", _C, "setup-redis setup-c build-c"),
    _pytest(
        "c-installed",
        "conformance/docs",
        "test_c.py",
        "setup-redis setup-c build-c-library build-programs",
    ),
]
_CORE_SUITES = [
    _cargo(
        "core",
        _CORE,
        "setup-redis setup-core build-core",
        "--skip postgres --skip zookeeper --skip kvrocks::",
        _ONLY_REDIS,
    ),
    _cargo("core-units", _UNITS, "setup-redis build-units", "--skip sessions_tests", _ONLY_REDIS),
    _cargo("core-docs", "--doc", "setup-redis build-units"),
]
_FIRST_SCENARIOS = _scenarios(
    "scenarios",
    "build-python build-node",
    on="redis,file,memory",
    WITH="rust-async,rust-blocking,python-sync,python-aio,c,node,node-wasm,bun,deno",
)

_GO_MODULES = ["otelfencelock", "goredisfencelock", "redsync", "gocronfencelock"]
_NATIVE = "-tags fencelock_native"
_GO_SUITES = [
    _go("go", ".", "-count=1", "CGO_ENABLED=0"),
    _go("go-native", ".", f"-count=1 {_NATIVE}"),
    *(_go(f"go-{module}", module, "-count=1", "CGO_ENABLED=0") for module in _GO_MODULES),
    # Lint vets what builds without the C library.
    _script(
        "go-vet",
        f"for folder in bindings/go conformance/drivers/go; do (cd $folder; vet_go {_NATIVE}); done"
        f"; for folder in {' '.join(_GO_MODULES)}; do"
        " (cd bindings/go/$folder; CGO_ENABLED=0 vet_go); done",
        "build-go",
    ),
]
if _LONG:
    _GO_SUITES += [
        _go("go-race", ".", f"-count=3 -race {_NATIVE}", "FENCELOCK_MODULE=wasm"),
        _go("go-native-race", ".", f"-count=3 -race {_NATIVE}"),
        *(_go(f"go-{name}-race", name, f"-count=1 -race {_NATIVE}") for name in _GO_MODULES),
    ]
_JVM_SUITES = [
    _jvm("jvm", "fencelock"),
    _jvm("jvm-shedlock", "shedlock"),
    _script("jvm-api", "scripts/lint/api.sh jvm", "setup-pytest build-jvm"),
]
_RUBY_SUITES = [
    _ruby("ruby", "test_fencelock.rb", "setup-postgres"),
    # These load libraries that would change the other tests.
    _ruby("ruby-measurements", "test_measurements.rb"),
    _ruby("ruby-redis-clients", "test_redis_clients.rb"),
    _ruby("ruby-fenced", "test_fenced.rb"),
    _ruby("ruby-credentials", "test_credentials.rb"),
    _ruby("ruby-handover", "test_handover.rb"),
    _ruby("ruby-job-lock", "test_job_lock.rb"),
    _script("ruby-api", "scripts/lint/api.sh ruby", "build-ruby"),
]

_SERVERS = "setup-redis setup-postgres setup-zookeeper"
_DRIVERS = "build-python build-node build-go build-jvm build-ruby"
_CURRENT_REDIS = "bundles:: replicas:: one_address:: resp2:: scripts::"
_KUBERNETES_NEEDS = "setup-kubernetes build-kubernetes"
_QUICK_KUBERNETES = _cargo("kubernetes", _KUBERNETES, _KUBERNETES_NEEDS, "--skip slow::")
_KUBERNETES_SUITES = [
    _QUICK_KUBERNETES,
    _cargo("kubernetes-slow", _KUBERNETES, _KUBERNETES_NEEDS, "slow::"),
    _cargo("sim-kubernetes", _SIM, "setup-kubernetes build-searches", "kubernetes::"),
    _pytest(
        "cli-kubernetes", "bindings/cli", "tests/test_kubernetes.py", "setup-kubernetes build-cli"
    ),
    _scenarios("scenarios-kubernetes", f"setup-kubernetes {_DRIVERS}", on="kubernetes"),
]
_SERVER_SUITES = [
    _QUICK_KUBERNETES,
    _cargo("core-servers", _CORE, f"{_SERVERS} build-core", "postgres zookeeper"),
    _cargo("core-units-zookeeper", _UNITS, "setup-zookeeper build-units", "sessions_tests"),
    _cargo("test-servers", "--test postgres", "setup-postgres build-searches"),
    _pytest(
        "cli-servers", "bindings/cli", f"-k '{_NEEDS_SERVER}' tests", f"{_SERVERS} {_CLI_NEEDS}"
    ),
    # Debian's servers are old. These tests cover what later versions do differently.
    *_on_server("postgres-18", 'FENCELOCK_POSTGRES_BIN="$folder/bin"', "postgres::"),
    *_on_server("redis-8", 'FENCELOCK_REDIS_SERVER="$folder/bin/redis-server"', _CURRENT_REDIS),
    *_on_server("valkey", 'FENCELOCK_REDIS_SERVER="$folder/bin/valkey-server"', _CURRENT_REDIS),
    *_on_server("kvrocks", 'FENCELOCK_KVROCKS="$folder/bin/kvrocks"', "kvrocks::"),
]
_OTHER_SUITES = [
    _script("lint", "scripts/lint/lint.sh", "build-node"),
    Step(
        "model",
        f"{_CARGO_TEST} --no-fail-fast {_SEARCHES} --",
        Pool.COMPUTE,
        ["setup-redis", "build-searches"],
        CARGO,
        may_repeat=False,
    ),
    # The tests in modules compare the simulated servers with real ones.
    Step(
        "sim",
        f"{_CARGO_TEST} {_SIM} --",
        Pool.COMPUTE,
        ["build-searches"],
        CARGO,
        "--skip ::",
        may_repeat=False,
    ),
    _cargo(
        "sim-servers",
        _SIM,
        f"{_SERVERS} build-searches",
        # Three servers of ZooKeeper take a minute on a busy machine.
        "redis:: postgres::" + " zookeeper::" * _LONG,
    ),
    _cargo(
        "torture",
        _TORTURE,
        f"{_SERVERS} setup-torture build-python build-node build-searches",
        environment='FENCELOCK_ZOOKEEPER="$TOOLS/zookeeper-3.9/lib/*"',
    ),
    _pytest(
        "docs",
        "conformance/docs",
        "--ignore test_c.py .",
        f"{_SERVERS} {_DRIVERS} setup-orms build-cli",
        workers=3,
    ),
    _pytest("scripts", "scripts", "lint test/runner", "setup-go setup-ruby setup-node"),
    _pytest("bench-harness", "bench", "test_harness.py", "setup-redis"),
    # Go's case compiles the WebAssembly module twice more, and is left to `make test-all`.
    _script(
        "dependencies",
        "scripts/test/dependencies.sh rust python node ruby jvm",
        f"setup-redis {_DRIVERS}",
    ),
    _build("last-release", "scripts/build/last-release.sh", "build-python"),
    Step(
        "upgrade",
        "scripts/test/upgrade.sh",
        Pool.TESTS,
        f"{_SERVERS} build-last-release build-scenarios".split(),
        CARGO,
        weight=4,
    ),
    _scenarios("scenarios-languages", _DRIVERS, on="redis,file,memory", only="go,go-wasm,jvm,ruby"),
    _scenarios(
        "scenarios-servers", f"{_SERVERS} {_DRIVERS}", on="sentinel,cluster,postgres,zookeeper"
    ),
]


def _language_scenarios(language: str, drivers: str, needs: str = "") -> Step:
    """The scenarios of one language's drivers. redis-py needs Python."""
    without = {} if language == "python" else {"without": "redis-py"}
    return _scenarios(
        f"scenarios-{language}", needs, on="redis,file,memory", WITH=drivers, **without
    )


_PARTS_ALONE = {
    "core": [*_CORE_SUITES, _language_scenarios("rust", "rust-async,rust-blocking")],
    "python": [
        *_PYTHON_SUITES,
        _language_scenarios("python", "python-sync,python-aio", "build-python"),
    ],
    "node": [*_NODE_SUITES, _language_scenarios("node", "node,node-wasm,bun,deno", "build-node")],
    "c": [*_C_SUITES, _language_scenarios("c", "c")],
    "cli": _CLI_SUITES,
    "go": [*_GO_SUITES, _language_scenarios("go", "go,go-wasm", "build-go")],
    "jvm": [*_JVM_SUITES, _language_scenarios("jvm", "jvm", "build-jvm")],
    "ruby": [*_RUBY_SUITES, _language_scenarios("ruby", "ruby", "build-ruby")],
    "kubernetes": _KUBERNETES_SUITES,
}
_FIRST = [*_PYTHON_SUITES, *_NODE_SUITES, *_CLI_SUITES, *_CORE_SUITES, *_C_SUITES, _FIRST_SCENARIOS]
_REST = [*_SERVER_SUITES, *_GO_SUITES, *_JVM_SUITES, *_RUBY_SUITES, *_OTHER_SUITES]

GROUPS = {
    "test": _names(_FIRST),
    "test-rest": _names(_REST),
    **{f"test-{part}": _names(suites) for part, suites in _PARTS_ALONE.items()},
}
"""The suites of each target of the Makefile."""

STEPS = {
    step.name: step for steps in (_BUILDS, _FIRST, _REST, *_PARTS_ALONE.values()) for step in steps
}
"""All steps. If two are ready to start, the earlier one goes first."""


def steps_for(names: Iterable[str]) -> list[Step]:
    """Returns the steps that these groups and suites need, including the suites themselves."""
    wanted: set[str] = set()
    open_names = [suite for name in names for suite in GROUPS.get(name, [name])]
    while open_names:
        name = open_names.pop()
        if name not in wanted:
            wanted.add(name)
            open_names += STEPS[name].needs
    return [step for step in STEPS.values() if step.name in wanted]
