"""The list of contenders. To add one, write an adapter and add an entry to CONTENDERS."""

import os
import shlex
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from harness.tools import Tool, parse

BENCH = Path(__file__).resolve().parent.parent
ROOT = BENCH.parent
OUT = BENCH / "out"
NODE = BENCH / "adapters/node"
VENV_PYTHON = os.environ.get("FENCELOCK_BENCH_PYTHON", str(ROOT / ".venv/bin/python"))
PYTHON_STAMP = Path(VENV_PYTHON).parent.parent / ".package-stamp"
NODE_STAMP = ROOT / "node/build/.native-stamp"
CARGO_TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")

FLOOR = "floor"
PUSH = "push"
PIPELINED_OURS = "pipelined-ours"
TRIP = "trip"
BASELINES = (FLOOR, PUSH, PIPELINED_OURS)

# The pairs after which a pair's CPU time stops falling, as the JIT compiler has finished.
JAVA_WARM_PAIRS, NODE_WARM_PAIRS = 20_000, 10_000
# Ruby has a JIT compiler only if it is enabled, as by RUBY_YJIT_ENABLE=1. It starts early.
RUBY_WARM_PAIRS = 1_000
# Java's warm-up on PostgreSQL and ZooKeeper, where the usual one would take minutes.
DISK_WARM_PAIRS = 6_000


@dataclass(frozen=True)
class Contender:
    name: str
    description: str
    command: list[str]
    build: list[str] | None = None
    backend: Literal["redis", "file", "postgres"] = "redis"
    needs: tuple[Tool, ...] = ()
    replaces: str | None = None
    """For a drop-in, the contender that runs its old library."""
    only: str | None = None
    """The key of the only measure in which it takes part, if its adapter supports more."""
    warm_pairs: int = 0
    """The length of its warm-up. 0 if its language has no JIT compiler."""


CC = shlex.split("cc -O2 -std=c23 -D_GNU_SOURCE -Wall -Wextra -Werror")
COMPILE_JAVA = ["mvn", "--quiet", "--batch-mode", "--file", str(BENCH / "adapters/java"), "compile"]


def _cc(program: str, sources: list[str], *libraries: str) -> list[str]:
    paths = [str(BENCH / "adapters" / f"{name}.c") for name in (*sources, "serve")]
    return [*CC, *paths, "-o", str(OUT / program), *libraries]


def _c(name: str, description: str) -> Contender:
    scripts = ROOT / "core/src/protocol/redis/lua"
    sources = [f"floor/{part}" for part in ("main", "conn", "bare", "ours", "push", "pipelined")]
    build = _cc("floor", sources, "-pthread", "-lhiredis", f'-DLUA="{scripts}"')
    return Contender(name, description, [str(OUT / "floor"), name], build)


def c_program(name: str, description: str, adapter: str, *libraries: str) -> Contender:
    """A C program that links fencelock's library, which its build installs into bench/out."""
    prefix = OUT / "c"
    link = [f"-I{prefix}/include", f"-L{prefix}/lib", "-lfencelock", f"-Wl,-rpath,{prefix}/lib"]
    install = shlex.join(["env", f"PREFIX={prefix}", f"{ROOT}/scripts/install/c-library.sh"])
    compile_it = _cc(adapter, [adapter], "-pthread", *link, *libraries)
    build = ["bash", "-c", f"{install} >&2 && {shlex.join(compile_it)}"]
    return Contender(name, description, [str(OUT / adapter)], build)


def python(name: str, description: str, adapter: str, *arguments: str) -> Contender:
    command = [VENV_PYTHON, str(BENCH / "adapters" / adapter), *arguments]
    return Contender(name, description, command)


def _python_in_own_venv(name: str, description: str, adapter: str, *packages: str) -> Contender:
    """A Python contender in its own virtual environment, as it needs another redis-py version."""
    folder = OUT / name
    make = [VENV_PYTHON, "-m", "venv", str(folder)]
    pip = [str(folder / "bin/pip"), "--disable-pip-version-check", "install", "--quiet"]
    build = ["bash", "-c", f"{shlex.join(make)} && {shlex.join([*pip, *packages])}"]
    return Contender(
        name, description, [str(folder / "bin/python"), f"{BENCH}/adapters/{adapter}"], build
    )


def _has_node_modules() -> bool:
    """Whether npm has installed the adapters' libraries since their list last changed."""
    installed, wanted = NODE / "node_modules/.package-lock.json", NODE / "package-lock.json"
    return installed.exists() and installed.stat().st_mtime >= wanted.stat().st_mtime


def node(name: str, description: str, adapter: str, *arguments: str) -> Contender:
    program = os.environ.get("FENCELOCK_NODE", "node")
    install = ["npm", "ci", "--prefix", str(NODE), "--ignore-scripts", "--loglevel=error"]
    installed = _has_node_modules() or adapter == "fencelock.mjs"
    command = [program, str(NODE / adapter), *arguments]
    build = None if installed else install
    return Contender(name, description, command, build, warm_pairs=NODE_WARM_PAIRS)


def rust(mode: str, description: str) -> Contender:
    program = CARGO_TARGET / "release" / "fencelock-bench"
    build = ["cargo", "build", "--release", "--quiet", "-p", "fencelock-bench"]
    return Contender(f"fencelock-rust-{mode}", description, [str(program), "--mode", mode], build)


def _rslock(description: str) -> Contender:
    manifest = BENCH / "adapters/rslock/Cargo.toml"
    build = ["cargo", "build", "--release", "--quiet", "--locked"]
    build += ["--manifest-path", str(manifest), "--target-dir", str(CARGO_TARGET)]
    return Contender("rslock", description, [str(CARGO_TARGET / "release" / "rslock-bench")], build)


def _go(name: str, description: str, argument: str | None = None) -> Contender:
    """A contender in a program without cgo, where fencelock runs its WebAssembly module."""
    program, folder = OUT / "go-peers", BENCH / "adapters/go"
    build = ["env", "GOTOOLCHAIN=local", "GOFLAGS=-mod=readonly", "CGO_ENABLED=0"]
    build += ["go", "build", "-C", str(folder), "-o", str(program), "."]
    required_version = (folder / "go.mod").read_text().partition("\ngo ")[2].splitlines()[0]
    go = Tool("go", ("env", "GOVERSION"), parse(required_version))
    return Contender(name, description, [str(program), argument or name], build, needs=(go,))


def _go_with_c_library(name: str, description: str) -> Contender:
    program, folder = OUT / "go-native", BENCH / "adapters/go"
    installed = OUT / "c"
    install = f"PREFIX={shlex.quote(str(installed))} scripts/install/c-library.sh >&2"
    flags = f"GOTOOLCHAIN=local GOFLAGS=-mod=readonly PKG_CONFIG_PATH={installed}/lib/pkgconfig"
    # Go's build cache ignores pkg-config and the library, and would link the tests' build.
    flags += f" CGO_LDFLAGS=-L{installed}/lib"
    go_build = shlex.join(
        ["go", "build", "-C", str(folder), "-tags", "fencelock_native", "-o", str(program)]
    )
    relink_flag = f"-ldflags=-X=main.library=$(stat -c %Y {installed}/lib/libfencelock.a)"
    build = ["sh", "-c", f"{install} && {flags} {go_build} {relink_flag} ."]
    return replace(_go(name, description), command=[str(program), name], build=build)


def _on_wasm(name: str, description: str, native: Contender) -> Contender:
    """Returns the same contender, running on the WebAssembly module."""
    command = ["env", "FENCELOCK_MODULE=wasm", *native.command]
    return replace(native, name=name, description=description, command=command)


def java(name: str, description: str, *main: str) -> Contender:
    """Loads fencelock's native library from bench/out, as the jar's may be a test build."""
    compile_adapter = shlex.join(COMPILE_JAVA)
    build = ["sh", "-c", f"bindings/uniffi/build.sh release {OUT}/native && {compile_adapter}"]
    classes = f"{OUT}/java/classes:{OUT}/java/lib/*"
    command = ["java", f"-Djna.library.path={OUT}/native/linux-x86-64", "-cp", classes, *main]
    needs = (Tool("javac", ("--version",), (25,)), Tool("mvn"))
    return Contender(name, description, command, build, needs=needs, warm_pairs=JAVA_WARM_PAIRS)


def _ruby(name: str, description: str, which: str) -> Contender:
    build = [str(ROOT / "bindings/uniffi/build.sh"), "release", str(OUT / "native")]
    command = ["env", f"FENCELOCK_NATIVE={OUT}/native", "ruby", str(BENCH / "adapters/locks.rb")]
    return Contender(
        name,
        description,
        [*command, which],
        build,
        needs=(Tool("ruby"),),
        warm_pairs=RUBY_WARM_PAIRS,
    )


def _on_file(name: str, description: str, same: Contender) -> Contender:
    return replace(same, name=name, description=description, backend="file")


def _on_postgres(contender: Contender) -> Contender:
    """Only M1 runs on PostgreSQL: bench/postgres.py has the other measures."""
    return replace(contender, backend="postgres", only="m1")


def _python_side(library: str, side: str) -> Contender:
    same = python(library, "", "drop_ins.py", library, side)
    return replace(same, backend="file") if library.startswith("filelock") else same


def _node_side(library: str, side: str) -> Contender:
    return node(library, "", "drop-ins.mjs", library, side)


def _go_side(library: str, side: str) -> Contender:
    return _go(library, "", library if side == "old" else f"{library}-drop-in")


def _java_side(library: str, side: str) -> Contender:
    main = ["Serve", library if side == "old" else f"{library}-drop-in"]
    if library != "shedlock-jdbc":
        return java(library, "", *main)
    return _on_postgres(replace(java(library, "", *main), warm_pairs=DISK_WARM_PAIRS))


def _ruby_side(library: str, side: str) -> Contender:
    ruby = _ruby(library, "", "advisory" if side == "old" else "advisory-drop-in")
    install = shlex.join([str(ROOT / "scripts/setup/tool.sh"), "newer-gems"])
    build = ["sh", "-c", f"{shlex.join(ruby.build or ())} && {install} >&2"]
    # The colon at the end stands for the gems of the system.
    command = ["env", f"GEM_PATH={CARGO_TARGET}/tools/newer-gems/gems:", *ruby.command]
    return _on_postgres(replace(ruby, command=command, build=build))


# Makes the contender for a library and a side, which is `old` or `drop-in`.
Side = Callable[[str, str], Contender]


def _drop_in(side: Side, library: str) -> Contender:
    description = f"fencelock's drop-in for `{library}`"
    made = side(library, "drop-in")
    return replace(made, name=f"{library}-drop-in", description=description, replaces=library)


def _old_and_drop_in(side: Side, library: str, description: str) -> tuple[Contender, Contender]:
    return replace(side(library, "old"), description=description), _drop_in(side, library)


CONTENDERS = [
    _c(FLOOR, "baseline in C: SET NX PX and compare-and-delete; waiters retry without a pause"),
    _c(PUSH, "baseline in C: a release grants the lock to the first waiter and notifies it"),
    _c("push-threads", "baseline in C: `push` with a thread and two connections for each waiter"),
    _c("pipelined", "baseline in C: the commands of `floor` for 1,000 locks at once, pipelined"),
    _c(PIPELINED_OURS, "baseline in C: fencelock's two commands for 1,000 locks, pipelined"),
    _c(TRIP, "baseline in C: the round trip of one GET; not a lock"),
    _c("commands", "baseline in C: fencelock's two commands without a client; not a lock"),
    _c("wake", "baseline in C: BLPOP and RPUSH, the cheapest hand-off; not a safe lock"),
    rust("blocking", "fencelock, Rust, blocking"),
    rust("async", "fencelock, Rust, Tokio"),
    c_program("fencelock-c", "fencelock, C", "fencelock_c"),
    python("fencelock-python", "fencelock, Python, blocking", "fencelock_py.py"),
    python("fencelock-aio", "fencelock, Python, asyncio", "fencelock_aio.py"),
    python("redis-py", "redis-py's Lock with the hiredis parser", "redis_py.py"),
    _drop_in(_python_side, "redis-py"),
    python("redis-aio", "redis.asyncio's Lock with the hiredis parser", "redis_aio.py"),
    _drop_in(_python_side, "redis-aio"),
    *_old_and_drop_in(_python_side, "valkey-py", "valkey-py's Lock"),
    *_old_and_drop_in(_python_side, "valkey-aio", "valkey.asyncio's Lock"),
    *_old_and_drop_in(_python_side, "django-redis", "django-redis's `cache.lock`"),
    python("python-redis-lock", "python-redis-lock: BLPOP; not renewed", "redis_lock_py.py"),
    python("pottery", "pottery's Redlock, one server; not renewed", "pottery_py.py"),
    _python_in_own_venv(
        "redis-fifo-lock",
        "redis-fifo-lock, asyncio: a queue, BLPOP",
        "fifo_lock_aio.py",
        "redis-fifo-lock==0.3.2",
    ),
    _python_in_own_venv(
        "mithril",
        "mithril-locks on Redis; not renewed",
        "mithril_py.py",
        "mithril-locks==0.1.0",
        "hiredis==3.5.0",
    ),
    node("fencelock-node", "fencelock, Node, native module", "fencelock.mjs"),
    _on_wasm(
        "fencelock-node-wasm",
        "fencelock, Node, WebAssembly",
        node("fencelock-node", "", "fencelock.mjs"),
    ),
    node(
        "ioredis", "Node, by hand: SET NX PX + compare-and-delete, polls every 10 ms", "ioredis.mjs"
    ),
    node("redlock", "redlock 5.0.0-beta.2 on ioredis", "redlock.mjs"),
    _drop_in(_node_side, "redlock"),
    *_old_and_drop_in(_node_side, "redlock4", "redlock 4.2.0 on ioredis"),
    node("sesamecare-redlock", "@sesamecare-oss/redlock on ioredis", "sesamecare.mjs"),
    _drop_in(_node_side, "sesamecare-redlock"),
    node("redlock-universal", "redlock-universal's single lock on ioredis", "universal.mjs"),
    node("redis-semaphore", "redis-semaphore's Mutex on ioredis", "semaphore.mjs"),
    _drop_in(_node_side, "redis-semaphore"),
    *_old_and_drop_in(_node_side, "redis-semaphore-slots", "redis-semaphore's Semaphore, 10 slots"),
    _rslock("Rust on Tokio, rslock, one server; not renewed"),
    _go_with_c_library("fencelock-go", "fencelock, Go, with the optional C library"),
    _go("fencelock-go-wasm", "fencelock, Go, default (WebAssembly)", "fencelock-go"),
    _go("redsync", "Go, redsync on go-redis, one server; not renewed"),
    _drop_in(_go_side, "redsync"),
    *_old_and_drop_in(_go_side, "gocron", "Go, a locker for gocron on redsync"),
    _go("redislock", "Go, bsm/redislock on go-redis, polls every 100 ms; not renewed"),
    java("fencelock-jvm", "fencelock, Java", "Serve", "fencelock"),
    java("redisson", "Java, Redisson's RLock: lock(), renewed by its watchdog", "Serve"),
    _drop_in(_java_side, "redisson"),
    *_old_and_drop_in(_java_side, "spring-integration", "Java, RedisLockRegistry on Lettuce"),
    *_old_and_drop_in(_java_side, "shedlock-redis", "Java, ShedLock's Redis provider on Lettuce"),
    *_old_and_drop_in(_java_side, "shedlock-jdbc", "Java, ShedLock's JDBC provider on PostgreSQL"),
    _ruby("fencelock-ruby", "fencelock, Ruby", "fencelock"),
    _ruby("redis-rb", "Ruby, by hand: SET NX PX + compare-and-delete, polls every 10 ms", "redis"),
    *_old_and_drop_in(_ruby_side, "with_advisory_lock", "Ruby, with_advisory_lock 5.1, PostgreSQL"),
    _on_file("fencelock-rust-file", "fencelock, Rust, blocking, on a file", rust("blocking", "")),
    _on_file(
        "fencelock-python-file", "fencelock, Python, on a file", python("", "", "fencelock_py.py")
    ),
    _on_file("filelock", "filelock's FileLock: flock", python("", "", "filelock_py.py")),
    _drop_in(_python_side, "filelock"),
    *_old_and_drop_in(_python_side, "filelock-aio", "filelock's AsyncFileLock"),
    _on_file("portalocker", "portalocker's Lock: flock", python("", "", "portalocker_py.py")),
]


def read_profile(stamp: Path) -> str:
    """Returns cargo's profile, as a package's build script recorded it."""
    return stamp.read_text().split()[0] if stamp.exists() else "profile unknown"


def find_missing_toolchains(selected: list[Contender]) -> dict[str, str]:
    """Returns the contenders whose toolchain is missing, with reasons. They don't fail the run."""
    missing = {
        c.name: [lack for tool in c.needs if (lack := tool.unavailable_reason())] for c in selected
    }
    return {name: ", ".join(reasons) for name, reasons in missing.items() if reasons}


def build(selected: list[Contender]) -> dict[str, str]:
    """Runs each distinct build command once. Returns the failed contenders, with reasons."""
    OUT.mkdir(exist_ok=True)
    done: dict[str, str | None] = {}
    failed = {}
    for contender in selected:
        if contender.build is None:
            continue
        key = shlex.join(contender.build)
        if key not in done:
            print(f"building: {key}", file=sys.stderr)
            try:
                subprocess.run(contender.build, cwd=ROOT, stdout=sys.stderr, check=True)
                done[key] = None
            except (OSError, subprocess.CalledProcessError) as error:
                done[key] = f"not built: {error}"
        reason = done[key]
        if reason is not None:
            failed[contender.name] = reason
    return failed
