"""Fixtures: private Redis servers, and subprocesses for tests that exit, fork or get signals."""

import asyncio
import gc
import os
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from importlib.util import find_spec
from itertools import pairwise
from pathlib import Path
from typing import Any, cast

import pytest

import wine

try:
    import redis

    import fencelock

    if sys.platform != "win32":
        import uvloop
except ImportError as error:
    sys.exit(f"{error}: run `scripts/test/run.sh python` in the repository's top folder")

LOOPS: dict[str, Callable[[], asyncio.AbstractEventLoop]] = {"asyncio": asyncio.new_event_loop}
"""The event loop factories that are available on this system."""
if sys.platform == "win32":
    LOOPS["selector"] = asyncio.SelectorEventLoop
else:
    LOOPS["uvloop"] = uvloop.new_event_loop

HANG_LIMIT = 60.0 if wine.PORT is None else 90.0
"""The seconds after which an operation counts as hung. Imports are slow under wine.

A lease whose expiry would hide a missing release gets a much longer TTL, usually 600 s."""

SHORT_TTL = 3
"""The TTL of a lease that a test must see alive, and then renewed or expired."""

LONG = os.environ.get("FENCELOCK_LONG") == "1"
"""Whether repeated tests may take minutes, as in `make test-all`."""


TIER = os.environ.get("FENCELOCK_TIER", "")
"""`quick` selects the tests without the mark `ci`, and `rest` those with it. By default all run,
if their libraries are installed."""
if TIER not in {"", "quick", "rest"}:
    raise pytest.UsageError(f"FENCELOCK_TIER is {TIER!r}; set it to quick or rest, or unset it")
LACKS_LIBRARIES = "FENCELOCK_TIER" not in os.environ and not find_spec("celery")
if LACKS_LIBRARIES:
    TIER = "quick"

REDIS_SERVER = os.environ.get("FENCELOCK_REDIS_SERVER") or "redis-server"
if wine.PORT is None and not shutil.which("redis-server"):
    if not shutil.which(os.environ.get("FENCELOCK_REDIS_SERVER") or "valkey-server"):
        sys.exit("install redis-server or valkey-server, or name one in FENCELOCK_REDIS_SERVER")
    os.environ["PATH"] += f"{os.pathsep}{Path(__file__).parents[2]}/conformance/testserver/valkey"

PAUSE_SCRIPT = Path(__file__).parents[2] / "core/src/protocol/redis/lua/pause.lua"
"""The script that a server has once its first recovery pause is over."""

NEED_OTHER_LIBRARIES = [
    "test_adoption.py",
    "test_aio_anyio.py",
    "test_busy_loop.py",
    "test_celery_queued.py",
    "test_celery_task.py",
    "test_credentials.py",
    "test_django_lock.py",
    "test_docs_lost.py",
    "test_fakeredis.py",
    "test_fastapi.py",
    "test_fenced.py",
    "test_fenced_file.py",
    "test_filelock.py",
    "test_greenlets.py",
    "test_host_celery.py",
    "test_host_gunicorn.py",
    "test_one_thread.py",
    "test_otel.py",
    "test_redis_clients.py",
    "test_redis_lock.py",
    "test_redis_places.py",
    "test_streams.py",
    "test_tls.py",
    "test_transactions.py",
    "test_typing.py",
    "test_transactions_sqlalchemy.py",
    "test_transactions_workers.py",
    "test_watch.py",
]
"""Files whose tests all get the mark `ci`. The quick tier does not even import them."""

collect_ignore = [*NEED_OTHER_LIBRARIES] if TIER == "quick" else []


def eventually(condition: Callable[[], object], what: str = "the condition") -> None:
    """Polls until a condition holds. Use it only where there is no event to wait for."""
    until = time.monotonic() + HANG_LIMIT
    while not condition():
        assert time.monotonic() < until, f"{what} did not come true"
        time.sleep(0.01)


def wait_for_renewal(lease: fencelock.Lease) -> None:
    """Waits until the end of a lease with `SHORT_TTL` has moved."""
    # In this order of the readings, a stall between them can't look like a renewal.
    end = lease.remaining() + time.monotonic()
    eventually(lambda: time.monotonic() + lease.remaining() > end + 0.5, "a renewal")
    lease.check()


def reserve_port() -> int:
    """Returns a free port for a Redis.

    On Linux the port stays bound, so that the system gives it to no other socket before the server
    starts, or after it is killed. Redis can listen on it, as it sets `SO_REUSEADDR`, too.
    """
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        port: int = reserved.getsockname()[1]
        if sys.platform == "linux":
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reserved.detach()
        return port


class Server:
    """A private Redis on a free port, without persistence."""

    def __init__(self, *args: str, binary: str | None = None) -> None:
        self.binary = binary or REDIS_SERVER
        self.folder = tempfile.TemporaryDirectory(prefix="fencelock-test-")
        self.args = args
        self.port = reserve_port()
        self.start()
        self.skip_first_pause()

    @property
    def url(self) -> str:
        return f"redis://127.0.0.1:{self.port}/0"

    def start(self) -> None:
        options = ["--port", str(self.port), "--bind", "127.0.0.1", "--save", "", *self.args]
        if wine.PORT is None:
            command = [self.binary, *options]
            self.process = subprocess.Popen(
                command, cwd=self.folder.name, stdout=subprocess.DEVNULL
            )
        else:
            self.process = cast("subprocess.Popen[bytes]", wine.Remote(options))
        eventually(self.answers, "the server's first answer")

    def skip_first_pause(self) -> None:
        """Makes clients take the server for one whose first recovery pause is over."""
        password = dict(pairwise(self.args)).get("--requirepass")
        with redis.Redis("127.0.0.1", self.port, password=password) as raw:
            raw.script_load(PAUSE_SCRIPT.read_bytes())

    def answers(self) -> bool:
        assert self.process.poll() is None, "the server ended"
        try:
            with socket.create_connection(("127.0.0.1", self.port), 1) as connection:
                connection.sendall(b"PING\r\n")
                return bool(connection.recv(1))
        except OSError:
            return False

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def count_scripts(self, work: Callable[[], object]) -> int:
        """Returns how many scripts the server runs during `work`."""
        with redis.Redis.from_url(self.url) as raw:
            raw.config_resetstat()
            work()
            counts: Any = raw.info("commandstats")
        return sum(counts.get(f"cmdstat_{one}", {}).get("calls", 0) for one in ("eval", "evalsha"))

    def stop(self) -> None:
        self.kill()
        self.folder.cleanup()


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.stop()


@pytest.fixture
def own_server() -> Iterator[Server]:
    """A server that the test may kill."""
    server = Server()
    yield server
    server.stop()


SERVER_FIXTURES = {"server", "own_server", "raw"}
"""Fixtures that restrict a test to Redis, like the mark `server`. Other tests also run on a file.

A test that expects a short wait to end in `AcquireTimeoutError` needs the mark `file`: if a server
responds later than the timeout, the error is `UnavailableError`.
"""


def is_selected(item: pytest.Item) -> bool:
    other_system = "unix" if sys.platform == "win32" else "windows"
    tier = "rest" if item.get_closest_marker("ci") else "quick"
    return TIER in {"", tier} and not item.get_closest_marker(other_system)


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.path.name in NEED_OTHER_LIBRARIES:
        item.add_marker("ci")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leaves out the tests of the other system and of the other tier."""
    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if LACKS_LIBRARIES:
        terminalreporter.line("The tests marked `ci` need more libraries: run `make test-python`.")


def pytest_collection_finish() -> None:
    # Without this, each `gc.collect()` of a test would scan all imported libraries.
    gc.freeze()


@pytest.fixture(autouse=True)
def _wait_for_releases(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes `async with` wait for a slow server, as tests expect a free lock after the block."""
    monkeypatch.setattr("fencelock.aio.lease.RELEASE_LIMIT", HANG_LIMIT)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "url" in metafunc.fixturenames:
        marked = {mark.name for mark in metafunc.definition.iter_markers()}
        kinds = ["redis", "file"]
        if SERVER_FIXTURES & {*metafunc.fixturenames, *marked}:
            kinds.remove("file")
        if "file" in marked:
            kinds.remove("redis")
        if "program" in metafunc.fixturenames and "each_store" not in marked and not LONG:
            # An interpreter is slow to start, and most of these tests don't depend on the store.
            del kinds[1:]
        metafunc.parametrize("url", kinds, indirect=True)


@pytest.fixture
def url(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    if request.param == "file":
        url = f"file:{tmp_path}/locks.db"
    else:
        server: Server = request.getfixturevalue("server")
        url = server.url
    monkeypatch.setenv("FENCELOCK_URL", url)
    monkeypatch.setenv("REDIS_URL", url)
    return url


Run = Callable[[Coroutine[Any, Any, None]], None]


@pytest.fixture(params=LOOPS.values(), ids=list(LOOPS))
def run(request: pytest.FixtureRequest) -> Run:
    """Runs a coroutine on a new event loop, of each kind."""

    def run(main: Coroutine[Any, Any, None]) -> None:
        with asyncio.Runner(loop_factory=request.param, debug=False) as runner:
            runner.run(main)

    return run


@pytest.fixture
def client(url: str) -> Iterator[fencelock.Client]:
    with fencelock.connect(url, connect_timeout=HANG_LIMIT, response_timeout=HANG_LIMIT) as client:
        yield client


@pytest.fixture
def raw(url: str) -> Iterator[redis.Redis]:
    """A plain redis-py client, to read and change the server's keys."""
    with redis.Redis.from_url(url) as raw:
        yield raw


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """A lock name that is unique to the test."""
    return re.sub(r"\W+", "_", request.node.name)


@pytest.fixture
def seed(monkeypatch: pytest.MonkeyPatch) -> int:
    """The seed of a random test, shown if it fails. Its programs find it in `FENCELOCK_SEED`."""
    seed = int(os.environ.get("FENCELOCK_SEED") or 1)
    monkeypatch.setenv("FENCELOCK_SEED", str(seed))
    print(f"FENCELOCK_SEED={seed}")
    return seed


def waiters(raw: redis.Redis, name: str) -> int:
    """Returns the number of waiters in a lock's queue."""
    count = raw.zcard(f"{{{name}}}:fl:q")
    assert isinstance(count, int)
    return count


PRELUDE = f"""
import logging

HANG_LIMIT, SHORT_TTL, LONG = {HANG_LIMIT}, {SHORT_TTL}, {LONG}
logging.getLogger("fencelock").addHandler(logging.NullHandler())
"""


# Python warns of a fork in a process with threads, which these tests do on purpose.
FORK_IS_MEANT = "ignore:This process:DeprecationWarning"


@contextmanager
def paused_until_ended(server: Server, leases: Sequence[Any]) -> Iterator[None]:
    """Holds back the server's responses to scripts until the release of each lease has begun."""

    def resume() -> None:
        try:
            eventually(lambda: not any(lease.is_held() for lease in leases), "all releases")
        finally:
            admin.client_unpause()

    with redis.Redis.from_url(server.url) as admin, ThreadPoolExecutor() as pool:
        admin.client_pause(int(5000 * HANG_LIMIT), all=False)
        resumed = pool.submit(resume)
        yield
        resumed.result()


def restore_sigint() -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)


class Program:
    """A Python program in a subprocess, whose output the test reads line by line."""

    def __init__(self, path: Path, url: str, *args: str) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-W", "error", "-W", FORK_IS_MEANT, str(path), *args],
            env=os.environ | {"FENCELOCK_URL": url},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            # SIGINT is inherited as ignored if the tests run in the background.
            preexec_fn=None if sys.platform == "win32" else restore_sigint,
        )

    def line(self) -> str:
        assert self.process.stdout is not None
        # Read without a buffer, whose content `communicate` would miss.
        output, line = self.process.stdout.fileno(), b""
        while True:
            if sys.platform != "win32":
                assert select.select([output], [], [], HANG_LIMIT)[0], "the program hangs"
            if (byte := os.read(output, 1)) in {b"", b"\n"}:
                return line.decode().removesuffix("\r")
            line += byte

    def expect(self, line: str) -> None:
        got = self.line()
        if got != line:
            pytest.fail(f"expected {line!r}, got:\n{got}\n{self.end()[1]}")

    def expect_iterations(self, count: int) -> None:
        """Reads the number of each iteration of a loop, so that each has its own `HANG_LIMIT`."""
        for iteration in range(count):
            self.expect(str(iteration))

    def end(self) -> tuple[int, str]:
        """Waits for the exit. Returns the exit code and the rest of the output."""
        try:
            output, _ = self.process.communicate(timeout=HANG_LIMIT)
        except subprocess.TimeoutExpired:
            self.process.kill()
            output, _ = self.process.communicate()
            pytest.fail(f"the program hangs:\n{output}")
        return self.process.returncode, output


@pytest.fixture
def program(url: str, name: str, tmp_path: Path) -> Iterator[Callable[[str], Program]]:
    """Starts a program that gets the lock's name as its argument."""
    programs: list[Program] = []

    def start(code: str) -> Program:
        path = tmp_path / f"program{len(programs)}.py"
        path.write_text(PRELUDE + code, "utf-8")
        programs.append(Program(path, url, name))
        return programs[-1]

    yield start
    for started in programs:
        started.process.kill()
        started.process.communicate()
