"""The steps of the tiers that block no change: `LONG`, `SEARCH` and `RELEASE`."""

from __future__ import annotations

import dataclasses

import ci_steps as ci
from reports import CARGO
from steps import Pool, Step
from suites import (
    DRIVERS,
    PREBUILT,
    go,
    node,
    pytest,
    ruby,
    rust,
    scenarios,
    script,
    spring,
    with_variables,
)

_EVERYTHING = f"{ci.PACKAGES} {ci.SERVERS} setup-redis setup-python setup-runtimes"


def _long(step: Step, needs: str = "") -> Step:
    """Returns the suite with the long variant of each test that has one."""
    # Beside other suites, valgrind misses a connect timeout, and long loops outlast a step's limit.
    step = dataclasses.replace(step, pool=Pool.ALONE)
    return with_variables(step, "FENCELOCK_LONG=1", f"{step.name}-long", needs)


def _alone(name: str, command: str, needs: str = "") -> Step:
    """A script that uses the built packages, and may install or rebuild what other suites use."""
    command = f"{PREBUILT} export FENCELOCK_LONG=1; {command}"
    return script(name, command, f"{_EVERYTHING} {needs}", Pool.ALONE)


def _on_server(step: Step, server: str) -> Step:
    """Returns the suite for a server from conda-forge, in place of Debian's."""
    kind = server.partition("-")[0]
    variable, path = {
        "postgres": ("POSTGRES_BIN", "bin"),
        "kvrocks": ("KVROCKS", "bin/kvrocks"),
    }.get(kind, ("REDIS_SERVER", f"bin/{kind}-server"))
    setting = f'FENCELOCK_{variable}="$(tool_folder {server})/{path}"'
    return with_variables(step, setting, f"{step.name}-on-{server}", f"setup-{server}")


def _engine(backends: str, variant: str, setting: str) -> Step:
    step = scenarios(f"scenarios-{variant}", "engine", backends)
    return with_variables(step, f"FENCELOCK_CONFORMANCE_{setting}")


def _torture(name: str, backend: str, report: str) -> Step:
    # scripts/build/torture_page.py publishes the reports.
    variables = f'BACKEND={backend} REPORT="$CARGO_TARGET_DIR/torture-{report}.json"'
    return _alone(name, f"{variables} scripts/test/torture.sh")


_NOT_ON_REDIS = "--skip postgres --skip zookeeper --skip kvrocks::"
_ON_REDIS = [
    rust("engine", "core/engine", f"{_NOT_ON_REDIS} --skip ci::alone::", ci.SERVERS),
    rust("engine-alone", "core/engine", "ci::alone::", pool=Pool.ALONE),
]
_REDIS_SERVERS = ["valkey", "redis-8", "redis-6.2"]
_SERVERS = [
    *(_on_server(step, server) for server in _REDIS_SERVERS for step in _ON_REDIS),
    _on_server(rust("engine", "core/engine", "--ignored kvrocks::"), "kvrocks"),
    _on_server(rust("engine", "core/engine", "postgres::", ci.SERVERS), "postgres-18"),
    rust("engine-idle", "core/engine", "--ignored postgres::", ci.SERVERS),
    rust("kubernetes-slow", "core/kubernetes", "slow::", "setup-kubernetes"),
    *(_on_server(scenarios("scenarios", "engine", "redis"), server) for server in _REDIS_SERVERS),
    _on_server(scenarios("scenarios", "engine", "postgres"), "postgres-18"),
    _on_server(scenarios("scenarios-groups", "engine", "sentinel,cluster"), "valkey"),
    *(_engine("redis", via, f"VIA={via}") for via in ("tls", "unix", "resp2")),
    _engine("zookeeper", "ensemble", "ENSEMBLE=3"),
    _engine("postgres", "pooler", "POOLER=transaction"),
    _long(scenarios("scenarios", "engine", "redis,file")),
    scenarios("scenarios-file", ",".join(DRIVERS), "file,memory"),
    scenarios("scenarios-runtimes", "bun,deno", "redis", "rest"),
    # The WebAssembly hosts move each backend's bytes by code of their own.
    *(
        scenarios(f"scenarios-wasm-{backend}", "node-wasm,go-wasm", backend)
        for backend in ("kubernetes", "zookeeper", "postgres", "sentinel", "cluster")
    ),
    _long(ci.REFERENCE),
    # The oracle needs a server clock that is frozen to the µs, and later servers use several.
    _on_server(ci.REFERENCE, "redis-6.2"),
    rust(
        "sim-zookeeper",
        "conformance/sim/*",
        "zookeeper::",
        "build-searches setup-zookeeper",
        Pool.ALONE,
    ),
]

_NODE = node("node", ci.NODE_FILES, "modules setup-runtimes setup-python setup-core")
_DROP_INS = "order places redis-clients redis-semaphore redlock redlock-differential"
_NODE_WASM = with_variables(
    node("node-wasm", f"{ci.NODE_WASM} {_DROP_INS}".split(), "modules setup-python"),
    "FENCELOCK_MODULE=wasm",
)
# Only this suite needs RubyGems' registry, so ci.yml runs it beside `.ci/run`.
_RUBY_OTEL = ruby("otel", "opentelemetry-gems", "ruby-otel")
_RACE = f"-race {ci.GO_NATIVE}"
VERSIONS = "ruby-3.1 ruby-4.0"
_LANGUAGES = [
    _long(ci.PYTHON, "setup-python setup-core"),
    _long(rust("c", "bindings/c/*"), "setup-c"),
    *(_long(step) for step in (_NODE, _NODE_WASM)),
    _long(go("go-race", ".", _RACE, "FENCELOCK_MODULE=wasm")),
    _long(go("go-native-race", ".", _RACE)),
    *(_long(go(f"go-{module}-race", module, _RACE)) for module in ci.GO_MODULES),
    *(
        _alone(name, f"env -u FENCELOCK_LONG scripts/test/versions.sh {name}")
        for name in VERSIONS.split()
    ),
    _long(ci.DOCS, "build-examples setup-orms setup-rails setup-cli"),
    _alone("python-applications", "scripts/test/python-applications.sh"),
    _alone("monitoring", "scripts/test/monitoring.sh", "setup-cli"),
    _alone("jvm-native-access", "scripts/test/native-access.sh"),
    spring("jvm-spring-boot3", "boot3"),
    *(ruby(file) for file in (*ci.RUBY_NEWER, "job_transactions")),
    *(ruby(file, "newer-gems") for file in ("sidekiq", "active_job")),
    *(ruby(file, "newer-rails newer-gems") for file in ("active_job", "advisory_locks")),
    dataclasses.replace(_RUBY_OTEL, needs=["setup-gems", "build-ruby"]),
]


def _on_redis_8(step: Step) -> Step:
    """Returns the suite for the version of Redis that new projects use."""
    return with_variables(_on_server(step, "redis-8"), 'PATH="$TOOLS/redis-8/bin:$PATH"')


_PAGES = "python first_steps lost_lease passing recipes schedulers services postgres"
_EXAMPLES = " ".join(f"test_{page}.py" for page in _PAGES.split())
_ON_REDIS_8 = [
    _on_redis_8(step)
    for step in (
        with_variables(ci.PYTHON, "FENCELOCK_TIER=quick"),
        node("node", [*ci.NODE_QUICK.split(), "docs"]),
        scenarios("scenarios-bindings", "python-sync,python-aio,node", "redis", "quick"),
        pytest(
            "docs",
            "conformance/docs",
            f"{_EXAMPLES} -k 'not (.go or go_project or .rb or .java)'",
            f"{ci.SERVERS} build-node",
            3,
        ),
    )
]


def _on_newest_ruby(file: str, tests: str = "") -> Step:
    """Returns a file of Ruby's tests for the newest Ruby, with the newer Rails and Sidekiq."""
    step = ruby(
        file, "newest-gems newer-rails newer-gems", f"ruby-{file}-newest".replace("_", "-"), tests
    )
    # Debian keeps redis-namespace outside the folder of the gems.
    variables = (
        'PATH="$TOOLS/ruby-4.0/bin:$PATH"; RUBYLIB="$TOOLS/newest-gems/usr/lib/ruby/vendor_ruby"'
    )
    return with_variables(step, variables, needs="setup-newest-gems")


# The railtie's tests are left out: they need more gems with a part in C.
_RUBY_FILES = "fencelock active_job advisory_locks advisory_rollout job_lock job_transactions"
_RUBY_FILES += " measurements handover leases safety transactions rails_examples"
_RUBY_FILES += " mistakes"
_NEWEST_RUBY = [
    *(_on_newest_ruby(file) for file in (*_RUBY_FILES.split(), *ci.RUBY_NEWER)),
    # The excluded tests only wait for the core's timers of 20 and 30 s.
    _on_newest_ruby("transaction_programs", "--exclude /has_a_default_timeout/"),
    _on_newest_ruby("sidekiq", "--exclude /crashed_worker/"),
]

_BACKENDS = "redis file sentinel cluster zookeeper kubernetes postgres"
_TORTURE = [
    with_variables(
        rust("torture-tests", "conformance/torture/!(unit)", "", _EVERYTHING, Pool.ALONE),
        'FENCELOCK_ZOOKEEPER="$TOOLS/zookeeper-3.9/lib/*" RUST_TEST_THREADS=2',
        needs="setup-torture",
    ),
    *(_torture(f"torture-{backend}", backend, backend) for backend in _BACKENDS.split()),
    _on_server(_torture("torture", "redis", "valkey"), "valkey"),
    _on_server(_torture("torture", "postgres", "postgres-18"), "postgres-18"),
]

_CLIPPY = "cargo clippy --quiet --locked {} -- -D warnings"
_CHECKS = {
    "macos": "scripts/lint/macos.sh",
    "uniffi": "scripts/build/uniffi.sh --compare",
    "without-features": "cargo test --locked -p fencelock --no-default-features --lib target",
    "lint-default-features": _CLIPPY.format("-p fencelock --all-targets"),
    "lint-without-features": _CLIPPY.format(
        "-p fencelock --no-default-features --lib --test without_features"
    ),
    "lint-small-module": "scripts/setup/setup.sh lint_rust; "
    + _CLIPPY.format("-p fencelock-wasm --no-default-features --target wasm32-unknown-unknown"),
    "lint-fuzzer": _CLIPPY.format("-p fencelock-fuzz --features fuzzer"),
}
LONG = [
    *_SERVERS,
    *_LANGUAGES,
    *_ON_REDIS_8,
    *_NEWEST_RUBY,
    _long(ci.LOOM),
    _long(ci.MODEL),
    # This compiles the core, the model and the simulator a second time, which is too slow for CI.
    Step(
        "planted-bugs",
        '"$(find_python)" scripts/test/planted_bugs.py test',
        Pool.CARGO,
        ["setup-rust"],
        CARGO,
    ),
    # All other suites use ring, but a Rust program gets aws-lc-rs by default.
    Step(
        "default-tls",
        "cargo test --locked --no-fail-fast -p fencelock --lib --test engine --test fork --",
        Pool.CARGO,
        ["setup-rust", "setup-redis", *ci.SERVERS.split()],
        CARGO,
        "tls",
    ),
    Step(
        "upgrade-all",
        "scripts/test/upgrade.sh --all",
        Pool.ALONE,
        [*ci.UPGRADE.needs, *_EVERYTHING.split()],
        CARGO,
    ),
    *_TORTURE,
    *(script(name, command, "setup-rust", Pool.ALONE) for name, command in _CHECKS.items()),
]

# SEARCH_SECONDS is the time for the simulator. Each target of the fuzzer gets a tenth. The model
# gets states and paths in proportion, as all of `make model` would hold up the later steps for an
# hour.
_SECONDS = "${SEARCH_SECONDS:-600}"
SEARCH = [
    dataclasses.replace(_long(ci.REFERENCE), name="search-reference"),
    script(
        "search-sim",
        " && ".join(
            f'"$CARGO_TARGET_DIR/sim/sim" --load {load} --seconds "$(({_SECONDS} / {part} + 1))"'
            for load, part in [("Usual", 2), ("SmallWindow", 4), ("PileUp", 4)]
        ),
        "build-searches",
        Pool.ALONE,
    ),
    script(
        "search-model",
        f'"$CARGO_TARGET_DIR/sim/model" $(({_SECONDS} * 100)) "$FENCELOCK_SEED"'
        f" $(({_SECONDS} * 5))",
        "build-searches",
        Pool.ALONE,
    ),
    # Frequent short delays reorder threads, and rare long ones find hidden time limits.
    *(
        script(
            f"search-{kind}-delays",
            f"scripts/test/run.sh --delays {delays} --repeat $(({_SECONDS} / 300 + 1)) test",
            pool=Pool.ALONE,
        )
        for kind, delays in [("short", "10:10"), ("long", "200:100")]
    ),
    _alone("search-torture", "scripts/test/torture.sh"),
    script(
        "search-fuzz", f"scripts/test/fuzz.sh $((({_SECONDS} + 9) / 10))", "setup-c", Pool.ALONE
    ),
    # The long cases build the crate with each version of rusqlite, which a short search leaves out.
    _alone(
        "search-dependencies",
        f"FENCELOCK_LONG=$(({_SECONDS} >= 600)) scripts/test/dependencies.sh",
    ),
    _alone(
        "search-rules",
        'env -u FENCELOCK_LONG "$VENV/bin/python" scripts/test/protocol_rules.py',
        "setup-kubernetes",
    ),
]


def _release(name: str, command: str, after: str = "") -> Step:
    variables = 'FENCELOCK_PROFILE=release DIST="$CARGO_TARGET_DIR/release-dry-run"'
    needs = " ".join([_EVERYTHING, "setup-c", *(f"release-{one}" for one in after.split())])
    return with_variables(script(f"release-{name}", command, needs, Pool.ALONE), variables)


# Packages for other platforms are not optimised, as nothing measures them.
_CROSS = "FENCELOCK_PROFILE=dev scripts/release/dist.sh python node command c gem"
RELEASE = [
    _release("glibc", 'rm -rf "$DIST"; scripts/release/dist.sh common python node command c gem'),
    _release("musl", f'TARGET="$(uname -m)-unknown-linux-musl" {_CROSS} static', "glibc"),
    _release("macos", f"TARGET=aarch64-apple-darwin {_CROSS}", "glibc"),
    _release("jars", "scripts/release/jar.sh", "musl macos"),
    _release("dry-run", "scripts/release/release.sh dry-run", "jars"),
    _release(
        "install", "scripts/release/test-dist.sh --redis python node command c gem jar", "jars"
    ),
    _release("load-by-musl", "scripts/release/test-musl.sh", "jars"),
    _release("empty-root", "scripts/release/test-static.sh", "musl"),
    _release("sources", "FENCELOCK_PROFILE=dev scripts/release/test-sources.sh", "glibc"),
    _release("rehearsal", "FENCELOCK_PROFILE=dev scripts/release/rehearse.sh"),
    _release("wine", "scripts/test/windows.sh"),
    _release(
        "wine-packages", "env -u DIST FENCELOCK_PROFILE=dev scripts/release/test-windows-dist.sh"
    ),
    _release("audits", "scripts/release/supply-chain.sh"),
    _release("site", "scripts/setup/setup.sh browser; scripts/build/site.sh"),
    _release("lint-rslock", _CLIPPY.format("--manifest-path bench/adapters/rslock/Cargo.toml")),
    _release("lint-go-peers", 'GOTOOLCHAIN=local "$GO" vet -C bench/adapters/go -mod=readonly .'),
    _release("benchmarks", "make bench OPTIONS=--quick"),
]
