"""The steps of `.ci/run`, in its two plans: `TEST`, and then `FORMAT` with `REST`."""

from __future__ import annotations

import dataclasses
import sys

from reports import CARGO
from steps import ROOT, Pool, Step
from suites import (
    DRIVERS,
    PREBUILT,
    go,
    jvm,
    node,
    pytest,
    ruby,
    rust,
    scenarios,
    script,
    spring,
    with_variables,
)

_WORKSPACE = '"$(find_python)" scripts/build/workspace.py'
_FIRST_TIER = "quick" if sys.platform == "linux" else "portable"
_PARTS = "rust redis pytest node python go jvm postgres zookeeper kubernetes core c cli runtimes"
_PARTS += " ruby torture orms rails"
_TOOLS = "valkey redis-8 redis-6.2 postgres-18 kvrocks"
_TOOLS += " newest-gems"


def _package(name: str, needs: str) -> Step:
    return Step(f"build-{name}", f"{PREBUILT} scripts/build/{name}.sh", Pool.BUILD, needs.split())


BUILDS = [
    *(Step(f"setup-{p}", f"scripts/setup/setup.sh {p}", Pool.DOWNLOAD) for p in _PARTS.split()),
    *(Step(f"setup-{t}", f"scripts/setup/tool.sh {t}", Pool.DOWNLOAD) for t in _TOOLS.split()),
    Step("setup-gems", "scripts/setup/tool.sh ruby opentelemetry-gems", Pool.DOWNLOAD),
    # Suites that load a WebAssembly module need this step, so that none passes on a stale one.
    Step("modules", "scripts/build/wasm.sh --check", Pool.BUILD),
    Step("build-rust", f"{_WORKSPACE} {_FIRST_TIER}", Pool.CARGO, ["setup-rust"]),
    Step("build-rust-all", f"{_WORKSPACE} all", Pool.CARGO, ["build-rust"]),
    Step("build-searches", f"{_WORKSPACE} searches", Pool.CARGO, ["setup-rust"]),
    Step("build-examples", "cargo build --locked -p fencelock-docs", Pool.CARGO, ["setup-rust"]),
    Step("build-loom", f"{_WORKSPACE} loom", Pool.CARGO, ["setup-rust"]),
    Step("build-last-release", "scripts/build/last-release.sh", Pool.CARGO, ["build-rust"]),
    _package("python", "setup-pytest build-rust"),
    Step("build-javascript", "scripts/build/node.sh lib", Pool.BUILD, ["setup-node"]),
    _package("node", "build-javascript build-rust"),
    _package("go", "setup-go modules build-rust"),
    _package("ruby", "setup-ruby build-rust-all"),
    Step("build-curator", "scripts/build/jvm.sh curator", Pool.BUILD, ["setup-jvm"]),
    _package("jvm", "build-curator build-rust-all"),
]
PACKAGES = "build-python build-node build-go build-jvm build-ruby"
SERVERS = "setup-postgres setup-zookeeper setup-core"


def _lint(part: str, needs: str = "", pool: Pool = Pool.COMPUTE) -> Step:
    return script(
        f"lint-{part}", f"{PREBUILT} scripts/lint/lint.sh --only lint {part}", needs, pool
    )


FORMAT = [
    *(
        script(f"format-{part}", f"scripts/lint/lint.sh --only format {part}", pool=Pool.BUILD)
        for part in ("generated", "jvm", "rust", "python", "node", "c", "go", "ruby")
    ),
    *(_lint(part) for part in ("shell", "workflows", "c", "jvm")),
    *(_lint(part, "setup-python") for part in ("python", "docs")),
]
"""The checks that need no build of the core, so that they fail early."""

_CORE = "core/!(kubernetes|unit) conformance/!(scenarios) conformance/testserver/!(postgres)"
# Tests in Rust with one of these in their name need more than `make test` has. A Redis that was
# built from source lacks TLS.
_NOT_QUICK = "postgres zookeeper twemproxy:: tls ci::"
_ONLY_QUICK = " ".join(f"--skip {word}" for word in [*_NOT_QUICK.split(), "kvrocks::"])

NODE_FILES = sorted(file.name.split(".")[0] for file in ROOT.glob("node/test/*.test.mts"))
NODE_QUICK = "process lost resume lock steps measurements deadlock diagnostics distributed error"
NODE_QUICK += " following hooks log options passing sets redlock-sets redlock-leftovers stack"
NODE_WASM = "deadlock diagnostics distributed error lock log lost measurements options otel resume"
NODE_WASM += " second-acquire steps credentials fenced following hooks passing sets redlock-sets"
NODE_WASM += " redlock-leftovers safety disposal"

PYTHON = pytest("python", "python", "tests", "build-python", workers=4)
_CLI = pytest("cli", "bindings/cli", "tests", "build-rust", workers=3)
_ENGINE = scenarios("scenarios", "engine", "redis,file,memory")
_QUICK_DRIVERS = {"python": "python-sync,python-aio", "node": "node", "c": "c"}

# With these variables, a test that needs another server also fails on a machine that has it.
_ONLY_REDIS = "FENCELOCK_POSTGRES_BIN=/nonexistent FENCELOCK_ZOOKEEPER=/nonexistent"
# A step of the wall clock would expire keys in Redis, and make clients confirm their leases. The
# library is a temporary file, as LD_PRELOAD can't name a checkout with a space in its path.
_STEADY_CLOCK = (
    """clock="$(mktemp)"; trap 'rm -f "$clock"' EXIT; python="$(find_python)";"""
    ' cc -shared -fPIC -O1 -o "$clock" conformance/testserver/src/clock.c -ldl;'
    """ chmod a+rx "$clock"; FENCELOCK_TEST_BOOTED_US="$("$python" -c 'from time import *;"""
    """ print((time_ns() - clock_gettime_ns(CLOCK_BOOTTIME)) // 1000)')";"""
    ' LD_PRELOAD="$clock${LD_PRELOAD:+ $LD_PRELOAD}"'
)


def _quick(step: Step) -> Step:
    if sys.platform == "linux":
        step = with_variables(step, _STEADY_CLOCK)
    # pytest's own limit of 300 s comes first, as it prints where the test hangs.
    return dataclasses.replace(with_variables(step, _ONLY_REDIS), silence_limit_s=330)


TEST = [
    _quick(step)
    for step in (
        rust("core", _CORE, _ONLY_QUICK),
        with_variables(PYTHON, "FENCELOCK_TIER=quick"),
        with_variables(_ENGINE, "FENCELOCK_CONFORMANCE_WITHOUT=tools"),
        node("node", NODE_QUICK.split()),
        with_variables(_CLI, "FENCELOCK_TIER=quick"),
        rust("core-units", "core/unit bindings/bridge/*", "--skip on_zookeeper"),
        rust("cli-units", "bindings/cli/*"),
        rust("c", "bindings/c/*", _ONLY_QUICK),
        scenarios("scenarios-bindings", ",".join(_QUICK_DRIVERS.values()), "redis", "quick"),
    )
]

PORTABLE = ["python", "node", "c"]
"""The suites of `TEST` that also run on macOS, each with all its tests.

The others need Linux. The scenarios read its boot clock and /proc, and set a server's clock by
LD_PRELOAD. The core's tests also use pidfds and seccomp, and the command's /proc.
"""


_LINT = [
    _lint("rust", "build-rust-all", Pool.CARGO),
    _lint("reference", "setup-python build-node"),
    _lint("node", "build-node"),
    _lint("go", "build-go"),
    _lint("ruby", "build-ruby"),
]

BACKENDS = [
    rust("core-rest", _CORE, f"{_NOT_QUICK} --skip kvrocks:: --skip ci::alone::", SERVERS),
    rust("core-alone", "core/engine", "ci::alone::", pool=Pool.ALONE),
    rust("core-units-rest", "core/unit", "on_zookeeper", "setup-zookeeper"),
    with_variables(_ENGINE, "FENCELOCK_CONFORMANCE_ONLY=tools", "scenarios-rest"),
    rust("kubernetes", "core/kubernetes", "--skip slow::", "setup-kubernetes"),
    *(
        scenarios(f"scenarios-{backend}", "engine", backend)
        for backend in ("kubernetes", "zookeeper", "postgres", "sentinel", "cluster")
    ),
    rust("private-servers", "conformance/testserver/postgres", needs="setup-postgres"),
]

GO_MODULES = ["otelfencelock", "goredisfencelock", "redsync", "gocronfencelock"]
GO_NATIVE = "-tags fencelock_native"
# Some tests in these files need later gems than Debian's.
RUBY_NEWER = ["redis_clients", "fenced", "credentials", "sidekiq_endings"]
_NODE_REST = [file for file in NODE_FILES if file not in NODE_QUICK.split()]
_CLI_NEEDS = f"{SERVERS} setup-kubernetes setup-cli setup-python"
_LANGUAGES = [
    with_variables(PYTHON, "FENCELOCK_TIER=rest", "python-rest", "setup-python setup-core"),
    with_variables(_CLI, "FENCELOCK_TIER=rest", "cli-rest", _CLI_NEEDS),
    node("node-rest", _NODE_REST, "modules setup-runtimes setup-core"),
    with_variables(
        node("node-wasm", NODE_WASM.split(), "modules setup-core"), "FENCELOCK_MODULE=wasm"
    ),
    rust("c-rest", "bindings/c/*", _NOT_QUICK, "setup-c"),
    *(scenarios(f"{name}-scenarios", on, "redis", "rest") for name, on in _QUICK_DRIVERS.items()),
    scenarios("rust-scenarios", "rust-blocking", "redis"),
    scenarios("node-wasm-scenarios", "node-wasm", "redis,memory"),
    scenarios("node-runtimes-scenarios", "bun,deno", "redis", "quick"),
    scenarios("go-scenarios", "go,go-wasm", "redis"),
    scenarios("jvm-scenarios", "jvm", "redis"),
    scenarios("ruby-scenarios", "ruby", "redis"),
    scenarios("all-languages", ",".join(DRIVERS), "redis", tests="all_languages_share_one_lock"),
    go("go", ".", variables="CGO_ENABLED=0"),
    go("go-native", ".", GO_NATIVE),
    *(go(f"go-{module}", module, variables="CGO_ENABLED=0") for module in GO_MODULES),
    # Lint vets what builds without the C library.
    script(
        "go-vet",
        "for folder in bindings/go conformance/drivers/go;"
        f" do (cd $folder; vet_go {GO_NATIVE}); done; for folder in {' '.join(GO_MODULES)};"
        " do (cd bindings/go/$folder; CGO_ENABLED=0 vet_go); done",
        "build-go",
    ),
    jvm("jvm", "fencelock"),
    jvm("jvm-shedlock", "shedlock"),
    spring("jvm-spring", "boot4"),
    ruby("fencelock", name="ruby"),
    *(ruby(file) for file in ("sidekiq", "railtie", "active_job", "advisory_locks")),
    *(ruby(file) for file in ("measurements", "handover", "job_lock", "leases", "safety")),
    ruby("mistakes"),
    *(ruby(file, "newer-gems") for file in (*RUBY_NEWER, "advisory_rollout")),
    ruby("job_transactions", "newer-rails newer-gems"),
    *(
        ruby(file, gems)
        for file in ("transactions", "transaction_programs", "rails_examples")
        for gems in ("", "newer-rails newer-gems")
    ),
    # The gem has other code for redis-rb 4, which Debian has.
    ruby("redis_clients", name="ruby-redis-4", tests="--exclude '/cluster|sentinels/'"),
    ruby("fenced", name="ruby-fenced-redis-4", tests="--exclude '/cluster|large/'"),
]

_ALL = "build-rust-all"
MODEL = rust("model", "conformance/model/*", "", "build-searches", Pool.COMPUTE)
REFERENCE = rust("reference", "conformance/reference/*", needs="build-searches")
LOOM = rust("interleavings", "conformance/interleavings/*", "", "build-loom", Pool.COMPUTE)
DOCS = pytest("docs", "conformance/docs", ".", f"{SERVERS} {PACKAGES} setup-python setup-c", 3)
# These modules of the simulator's tests compare its servers with real ones.
_NO_SERVER = "--skip redis:: --skip postgres:: --skip kubernetes:: --skip zookeeper::"
# It runs alone, like the other scenarios on Kubernetes.
UPGRADE = Step(
    "upgrade",
    "scripts/test/upgrade.sh",
    Pool.ALONE,
    ["build-last-release", "setup-redis", "setup-postgres", "setup-zookeeper", "setup-kubernetes"],
    CARGO,
)
_OTHERS = [
    DOCS,
    UPGRADE,
    MODEL,
    REFERENCE,
    LOOM,
    rust("sim", "conformance/sim/*", _NO_SERVER, "build-searches", Pool.COMPUTE),
    rust(
        "sim-servers",
        "conformance/sim/*",
        "redis:: postgres:: kubernetes::",
        "build-searches setup-postgres setup-kubernetes",
    ),
    rust("fuzz-corpus", "fuzz/*", needs=_ALL),
    rust("torture-checker", "conformance/torture/unit", needs=_ALL),
    # Only cargo can compile the examples in doc comments.
    Step(
        "rust-examples",
        "PYO3_NO_PYTHON=1 cargo test --locked --no-fail-fast --doc"
        f" $({_WORKSPACE} all --packages) --",
        Pool.CARGO,
        ["setup-redis", _ALL],
        CARGO,
    ),
    # The other suites copy the Python package into place. This one builds it by pip.
    script(
        "pip-install",
        'export FENCELOCK_VENV="$CARGO_TARGET_DIR/pip-venv";'
        ' CARGO_TARGET_DIR="$CARGO_TARGET_DIR/versions/target" scripts/build/python.sh;'
        ' "$FENCELOCK_VENV/bin/python" demo/demo.py',
        "build-rust",
    ),
    pytest(
        "scripts",
        "scripts",
        "build/reference lint release test/runner test/test_planted_bugs.py",
        f"setup-python {PACKAGES} build-searches build-loom",
    ),
    pytest("bench-harness", "bench", "test_harness.py", "setup-python build-python"),
]

REST = [*_LINT, *BACKENDS, *_LANGUAGES, *_OTHERS]
