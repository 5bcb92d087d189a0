"""The usual tools of a user's tests: `unittest.mock` and pytest-cov."""

import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT

pytestmark = pytest.mark.file


@pytest.mark.parametrize("autospec", [None, True])
def test_a_method_of_one_object_can_be_patched(
    client: fencelock.Client, url: str, autospec: Any
) -> None:
    locks = fencelock.aio.connect(url, lazy=True)
    with client.lock("a") as lease:
        methods: list[tuple[Any, str]] = [(lease, "check")]
        for one in (client, locks):
            lock: Any = one.lock("b")
            methods += [(one, "lock"), (lock, "try_acquire"), (one.election("b"), "leader")]
            methods.append((one.lock_all([lock]), "try_acquire"))
        for owner, method in methods:
            before = getattr(owner, method)
            with mock.patch.object(owner, method, autospec=autospec) as patched:
                assert getattr(owner, method) is patched
            assert getattr(owner, method) == before


BILLING = """
import fencelock

client = fencelock.connect("memory:")
"""

TESTS = f"""
import logging, threading
import fencelock, pytest
from shop import client

# The summary of the losses may be logged at the exit, when pytest captures nothing.
logging.getLogger("fencelock").addHandler(logging.NullHandler())

def test_errors_have_the_classes_that_the_program_sees():
    lease = client.lock("a").acquire()
    with pytest.raises(fencelock.AcquireTimeoutError):
        client.lock("a").acquire(0)
    client.force_release("a")
    with pytest.raises(fencelock.LockLostError) as caught:
        lease.release()
    assert caught.value.reason is fencelock.LossReason.REFUSED

def test_each_loss_is_reported():
    for _ in range(10):
        lost = threading.Event()
        lease = client.lock("b", on_lost=lambda _: lost.set()).acquire()
        client.force_release(lease.name)
        assert lost.wait({HANG_LIMIT / 2})
"""


@pytest.mark.ci
@pytest.mark.unix("the entry point, and the package is only copied under wine")
def test_coverage_of_a_module_imports_fencelock_twice(tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/__init__.py").write_text("from .billing import client")
    (tmp_path / "shop/billing.py").write_text(BILLING)
    (tmp_path / "test_shop.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "--cov=shop.billing"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_LIMIT)
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
