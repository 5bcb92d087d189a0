"""The plugin for pytest, as its entry point loads it into a user's project."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from conftest import HANG_LIMIT

pytestmark = pytest.mark.unix("the entry point, and the package is only copied under wine")

# No test may connect to this URL: its folder does not exist.
OUTSIDE = "file:/nonexistent/fencelock/locks.db"

BY_NAME = f"""
import os, subprocess, sys

def test_nothing_changes_unasked(request):
    assert "fencelock" not in sys.modules
    assert os.environ["FENCELOCK_URL"] == {OUTSIDE!r}
    assert request.fixturenames == ["request"]

def test_another_process_shares_the_store(fencelock_client):
    code = "import fencelock; assert fencelock.connect().lock('a').try_acquire() is None"
    with fencelock_client.lock("a"):
        subprocess.run([sys.executable, "-c", code], check=True)

def test_the_url_is_back():
    assert os.environ["FENCELOCK_URL"] == {OUTSIDE!r}
"""

AT_IMPORT = """
import fencelock
client = fencelock.connect(prefix="shop:")
lock = client.lock("a", ttl=3600)
"""

FOR_ALL = """
import pytest
from conftest import client, lock
from fencelock.filelock import FileLock

forgotten = []
shared = FileLock("shared.lock")

@pytest.fixture(scope="module", autouse=True)
def leader():
    with client.lock("leader") as lease, FileLock("leader.lock") as file:
        yield lease
        assert file.is_locked

@pytest.mark.parametrize("iteration", [1, 2])
def test_each_test_finds_its_locks_free(iteration, leader):
    forgotten.append(lock.acquire(timeout=0))
    forgotten.append(FileLock("a.lock").acquire(timeout=0))
    assert shared.acquire(timeout=0).lock.lock_counter == 1
    assert client.once("report", "today", lambda: None)
    assert not client.once("report", "today", lambda: None)
    assert client.every("cleanup", 3600, lambda: None)
    leader.renew()

def test_the_client_of_the_import_has_the_same_store(fencelock_client):
    with fencelock_client.lock("shop:a"):
        assert lock.try_acquire() is None
"""


def passed(folder: Path, first: str = "pass", **files: str) -> str:
    (folder / "pytest.ini").write_text(f"[pytest]\nfilterwarnings = error\n{files.pop('ini', '')}")
    (temporary := folder / "tmp").mkdir()
    for name, code in files.items():
        (folder / f"{name}.py").write_text(code)
    done = subprocess.run(
        [sys.executable, "-c", f"{first}; import pytest; pytest.main(['-qpno:anyio'])"],
        cwd=folder,
        env=os.environ | {"FENCELOCK_URL": OUTSIDE, "TMPDIR": str(temporary)},
        capture_output=True,
        text=True,
        timeout=HANG_LIMIT,
    )
    assert not list(temporary.iterdir())
    return done.stdout + done.stderr


@pytest.mark.ci
def test_only_tests_that_request_the_fixture_get_the_store(tmp_path: Path) -> None:
    assert "\n3 passed in" in passed(tmp_path, test_it=BY_NAME)


@pytest.mark.ci
def test_one_setting_covers_all_tests_and_imports(tmp_path: Path) -> None:
    # pytest warns of a plugin's package that was imported before it, unless the package opts out.
    files = {"ini": "fencelock_autouse = true", "conftest": AT_IMPORT, "test_it": FOR_ALL}
    assert "\n3 passed in" in passed(tmp_path, "import fencelock", **files)
