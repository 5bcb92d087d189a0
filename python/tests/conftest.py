"""Fixtures: private Redis servers, and subprocesses for tests that exit, fork or get signals."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any, cast

import pytest
import redis

import fencelock
import wine

LOOPS: dict[str, Callable[[], asyncio.AbstractEventLoop]] = {"asyncio": asyncio.new_event_loop}
"""The event loop factories that are available on this system."""
if sys.platform == "win32":
    LOOPS["selector"] = asyncio.SelectorEventLoop
else:
    import uvloop

    LOOPS["uvloop"] = uvloop.new_event_loop

LIMIT = 30.0 if wine.PORT is None else 90.0
"""The seconds after which an operation counts as hung. Imports are slow under wine."""

LONG = os.environ.get("FENCELOCK_LONG") == "1"
"""Whether repeated tests may take minutes, as in `make test-all`."""

TIMING = "[timing]"
"""Marks a failure that means only that something took too long; the test runner may repeat it once.

Use it only through helpers: a traceback shows the test's source, which would then contain it."""


def assert_within(took: float, limit: float, what: str) -> None:
    """Fails with the `TIMING` marker unless `took` is less than `limit`, both in seconds."""
    assert took < limit, f"{TIMING} {what} took {took:.3f} s, and the limit is {limit} s"


def eventually(condition: Callable[[], object], what: str = "the condition") -> None:
    """Polls until a condition holds. Use it only where there is no event to wait for."""
    until = time.monotonic() + LIMIT
    while not condition():
        assert time.monotonic() < until, f"{TIMING} {what} did not come true"
        time.sleep(0.005)


class Server:
    """A private Redis on a free port, without persistence."""

    def __init__(self, *args: str, binary: str | None = None) -> None:
        self.binary = binary or os.environ.get("FENCELOCK_REDIS_SERVER", "redis-server")
        self.folder = tempfile.TemporaryDirectory(prefix="fencelock-test-")
        self.args = args
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            self.port: int = free.getsockname()[1]
        self.start()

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
"""


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leaves out the tests that are marked for the other system."""
    other = "unix" if sys.platform == "win32" else "windows"
    config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker(other)])
    items[:] = [item for item in items if not item.get_closest_marker(other)]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "url" in metafunc.fixturenames:
        marked = {mark.name for mark in metafunc.definition.iter_markers()}
        kinds = ["redis", "file"]
        if SERVER_FIXTURES & {*metafunc.fixturenames, *marked}:
            kinds.remove("file")
        if "file" in marked:
            kinds.remove("redis")
        metafunc.parametrize("url", kinds, indirect=True)


@pytest.fixture
def url(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    if request.param == "file":
        url = f"file:{tmp_path}/locks.db"
    else:
        server: Server = request.getfixturevalue("server")
        url = server.url
    monkeypatch.setenv("FENCELOCK_URL", url)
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
    with fencelock.connect(url) as client:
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
    seed = int(os.environ.get("FENCELOCK_SEED") or os.getpid())
    monkeypatch.setenv("FENCELOCK_SEED", str(seed))
    print(f"FENCELOCK_SEED={seed}")
    return seed


def waiters(raw: redis.Redis, name: str) -> int:
    """Returns the number of waiters in a lock's queue."""
    count = raw.zcard(f"{{{name}}}:fl:q")
    assert isinstance(count, int)
    return count


QUIET = """
import logging
logging.getLogger("fencelock").addHandler(logging.NullHandler())
"""


# Python 3.12 and later warn of a fork in a process with threads, which these tests do on purpose.
FORK_IS_MEANT = "ignore:This process:DeprecationWarning"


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
        return self.process.stdout.readline().rstrip("\n")

    def expect(self, line: str) -> None:
        got = self.line()
        if got != line:
            pytest.fail(f"expected {line!r}, got:\n{got}\n{self.end()[1]}")

    def end(self) -> tuple[int, str]:
        """Waits for the exit. Returns the exit code and the rest of the output."""
        try:
            output, _ = self.process.communicate(timeout=LIMIT)
        except subprocess.TimeoutExpired:
            self.process.kill()
            output, _ = self.process.communicate()
            pytest.fail(f"{TIMING} the program hangs:\n{output}")
        return self.process.returncode, output


@pytest.fixture
def program(url: str, name: str, tmp_path: Path) -> Iterator[Callable[[str], Program]]:
    """Starts a program that gets the lock's name as its argument."""
    programs: list[Program] = []

    def start(code: str) -> Program:
        path = tmp_path / f"program{len(programs)}.py"
        path.write_text(QUIET + code, "utf-8")
        programs.append(Program(path, url, name))
        return programs[-1]

    yield start
    for started in programs:
        started.process.kill()
        started.process.communicate()
