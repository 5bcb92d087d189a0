"""Each test gets its own `file:` store and working folder."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import pytest
from metrics import server
from shell import HANG_LIMIT, PROGRAM, Terminal

if not shutil.which(PROGRAM):
    sys.exit("the command is not built: run `make test-cli` in the repository's top folder")

TIER = os.environ.get("FENCELOCK_TIER", "")
"""`quick` selects the tests without the mark `ci`, and `rest` those with it. By default all run."""
if TIER not in {"", "quick", "rest"}:
    raise pytest.UsageError(f"FENCELOCK_TIER is {TIER!r}; set it to quick or rest, or unset it")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ci: slow, or needs Linux or a program besides redis-server")


def is_selected(item: pytest.Item) -> bool:
    return TIER in {"", "rest" if item.get_closest_marker("ci") else "quick"}


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leaves out the tests of the other tier."""
    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol() -> Generator[None, object, object]:
    """Fails a test or a fixture that hangs in a call without a timeout, such as `readline`."""
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail("the test hangs"))
    # The timer repeats, as the clean-up may hang, too.
    signal.setitimer(signal.ITIMER_REAL, 5 * HANG_LIMIT, HANG_LIMIT)
    try:
        return (yield)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


@pytest.fixture(autouse=True)
def workdir(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    # `tmp_path` can be too long for the path of a Unix socket.
    with tempfile.TemporaryDirectory(prefix="fl-", ignore_cleanup_errors=True) as folder:
        monkeypatch.chdir(folder)
        monkeypatch.setenv("FENCELOCK_URL", f"file:{folder}/locks")
        yield Path(folder)


@pytest.fixture
def start() -> Iterator[Callable[..., subprocess.Popen[str]]]:
    running: list[subprocess.Popen[str]] = []

    def begin(*words: str) -> subprocess.Popen[str]:
        command = [PROGRAM, *words]
        running.append(
            subprocess.Popen(command, text=True, stderr=subprocess.PIPE, process_group=0)
        )
        return running[-1]

    yield begin
    for process in running:
        process.kill()
    for process in running:
        process.communicate(timeout=HANG_LIMIT)


@pytest.fixture(scope="session")
def shared_postgres() -> Iterator[str]:
    with server("postgres") as url:
        yield url


RESET_POSTGRES = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid();
DROP PUBLICATION IF EXISTS everything;
DROP SCHEMA IF EXISTS fencelock CASCADE;
DROP ROLE IF EXISTS app;
"""


@pytest.fixture
def postgres(shared_postgres: str) -> str:
    """The URL of a PostgreSQL without fencelock's schema. A new server would cost seconds."""
    command = ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", shared_postgres]
    subprocess.run(command, input=RESET_POSTGRES, text=True, check=True, timeout=HANG_LIMIT)
    return shared_postgres


@pytest.fixture
def terminal() -> Iterator[Terminal]:
    terminal = Terminal()
    yield terminal
    os.kill(terminal.pid, signal.SIGKILL)
    os.close(terminal.terminal)
    os.waitpid(terminal.pid, 0)
