"""Makes the step for each kind of suite. `needs` are the names of other steps, as one text."""

from __future__ import annotations

import dataclasses

from reports import CARGO, GO, MINITEST, NODE, PYTEST, SCRIPT, SUREFIRE
from steps import Pool, Step

PREBUILT = 'export FENCELOCK_PREBUILT="$CARGO_TARGET_DIR/debug";'
"""Makes the build scripts use the libraries that `build-rust` has compiled."""

NODE_TEST = (
    'FENCELOCK_RESULTS="$results" "${FENCELOCK_NODE:-node}" --test --test-concurrency=4'
    ' --import="$ROOT/scripts/test/runner/node-preload.mjs"'
    " --test-reporter=spec --test-reporter-destination=stdout"
    ' --test-reporter="$ROOT/scripts/test/runner/node-reporter.mjs"'
    ' --test-reporter-destination="$results/node.jsonl"'
)
"""The command that runs tests in Node, and reports them as `reports.NODE` expects."""

DRIVERS = {
    "rust-async": "",
    "rust-blocking": "",
    "python-sync": "build-python",
    "python-aio": "build-python",
    "c": "",
    "node": "build-node",
    "node-wasm": "build-node modules",
    "bun": "build-node modules setup-runtimes",
    "deno": "build-node modules setup-runtimes",
    "go": "build-go",
    "go-wasm": "build-go",
    "jvm": "build-jvm",
    "ruby": "build-ruby",
}
"""The drivers of the scenarios, and the steps that each needs."""

_BACKEND_NEEDS = {
    "postgres": "setup-postgres",
    "zookeeper": "setup-zookeeper setup-python build-curator",
    "kubernetes": "setup-kubernetes",
}


def with_variables(step: Step, variables: str, name: str = "", needs: str = "") -> Step:
    """Returns the step with more environment variables, and perhaps another name or more needs."""
    return dataclasses.replace(
        step,
        name=name or step.name,
        command=f"set -a; {variables}; set +a; {step.command}",
        needs=[*step.needs, *needs.split()],
    )


def script(name: str, command: str, needs: str = "", pool: Pool = Pool.COMPUTE) -> Step:
    """A command whose exit status is its result."""
    return Step(name, command, pool, needs.split(), SCRIPT)


def rust(
    name: str, programs: str, tests: str = "", needs: str = "", pool: Pool = Pool.TESTS
) -> Step:
    """Test programs in Rust, named by patterns such as `core/*`."""
    patterns = " ".join(f"'{program}'" for program in programs.split())
    required = ["setup-redis", "build-rust", *needs.split()]
    # A selection on the command line replaces only the names, so the suite's skips still hold.
    names, *skips = tests.partition("--skip")
    command = f"scripts/test/rust.sh {patterns} -- {''.join(skips)}"
    return Step(name, command, pool, required, CARGO, names)


def scenarios(name: str, drivers: str, backends: str, tier: str = "", tests: str = "") -> Step:
    """The scenarios, by each of these drivers on each of these backends, separated by commas."""
    needs = [DRIVERS[driver] for driver in drivers.split(",") if driver != "engine"]
    needs += [_BACKEND_NEEDS.get(backend, "") for backend in backends.split(",")]
    # On Kubernetes, a waiter that stalls for a second is passed, so nothing may slow its server.
    pool = Pool.ALONE if backends == "kubernetes" else Pool.TESTS
    # The drivers of other libraries are in Python.
    step = rust(name, "conformance/scenarios", tests, " ".join(["build-python", *needs]), pool)
    variables = f"FENCELOCK_CONFORMANCE_WITH={drivers} FENCELOCK_CONFORMANCE_ON={backends}"
    return with_variables(step, variables + (f" FENCELOCK_TIER={tier}" if tier else ""))


def pytest(name: str, folder: str, tests: str, needs: str, workers: int = 0) -> Step:
    """Tests that pytest runs in a folder."""
    command = (
        f'{PREBUILT} cd {folder}; FENCELOCK_CLI="$CARGO_TARGET_DIR/debug/fencelock"'
        ' "$VENV/bin/python" -m pytest -q --rootdir=. -o junit_family=xunit1'
        ' --junitxml="$results/pytest.xml"'
    )
    selection = f"-n {workers} --dist worksteal {tests}" if workers else tests
    required = ["setup-redis", "setup-pytest", *needs.split()]
    return Step(name, command, Pool.TESTS, required, PYTEST, selection)


def node(name: str, files: list[str], needs: str = "") -> Step:
    """Files of node/test, named without their ending."""
    # Each of the many processes would spend a third of its start on extra certificates.
    command = f"cd node; unset NODE_EXTRA_CA_CERTS; {NODE_TEST}"
    required = ["setup-redis", "build-node", *needs.split()]
    selection = " ".join(f"build/test/{file}.test.mjs" for file in files)
    return Step(name, command, Pool.TESTS, required, NODE, selection)


def go(name: str, module: str, options: str = "", variables: str = "") -> Step:
    """The tests of a module in bindings/go."""
    command = (
        f'have_go_link_anew; cd bindings/go/{module}; {variables} "$GO" test -json -vet=off'
        f" -count=1 {options} ./..."
    )
    return Step(name, command, Pool.TESTS, ["setup-redis", "build-go"], GO)


def _maven(name: str, target: str, arguments: str, needs: str = "") -> Step:
    command = (
        f'reports=bindings/jvm/{target}/surefire-reports; rm -rf "$reports";'
        """ trap 'cp "$reports"/TEST-*.xml "$results"' EXIT;"""
        " mvn --batch-mode -DfailIfNoTests"
        f" --no-transfer-progress {arguments}"
    )
    return Step(name, command, Pool.TESTS, ["setup-redis", "build-jvm", *needs.split()], SUREFIRE)


def jvm(name: str, module: str) -> Step:
    """The tests of a module in bindings/jvm."""
    # build-jvm has compiled the tests. Any phase of Maven's would compile all Kotlin again.
    return _maven(name, f"{module}/target", f"-f bindings/jvm --projects {module} surefire:test")


def spring(name: str, profile: str) -> Step:
    """The tests with Spring and Redis clients, in the versions of `boot3` or `boot4`."""
    arguments = f"-f bindings/jvm/libraries -P {profile} test"
    return _maven(name, f"libraries/target/{profile}", arguments, "setup-core setup-postgres")


def ruby(file: str, gems: str = "", name: str = "", tests: str = "") -> Step:
    """A file of bindings/ruby/test. The gems of the tools in `gems` take the place of Debian's.

    Each file has a process of its own, as it loads libraries that would change the other tests.
    """
    path = "".join(f"$TOOLS/{tool}/gems:" for tool in gems.split())
    # Rails has a plugin for Minitest, which would change the format of failures.
    command = (
        f'GEM_PATH="{path}$(gem env gempath)" MT_NO_PLUGINS=1'
        ' FENCELOCK_TESTSERVER="$CARGO_TARGET_DIR/debug/fencelock-testserver"'
        f' ruby -W bindings/ruby/test/test_{file}.rb --seed "$FENCELOCK_SEED" -v'
    )
    name = name or "-".join(["ruby", *file.split("_"), *gems.split()[:1]])
    required = ["setup-redis", "setup-postgres", "setup-rails", "build-ruby"]
    return Step(name, command, Pool.TESTS, required, MINITEST, tests)
