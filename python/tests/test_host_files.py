"""Programs that open a store's files through another SQLite, or a second copy of fencelock.

Closing such a file drops all of the process's POSIX record locks on it.
"""

from collections.abc import Callable
from pathlib import Path

import pytest

import fencelock
from conftest import HANG_LIMIT, LONG, Program

COUNT = """
import contextlib, os, sys, threading
import fencelock

ROUNDS = 400 if LONG else 100
def count(client):
    with open(os.path.join(os.path.dirname(__file__), "count"), "r+") as file:
        for _ in range(ROUNDS):
            with client.lock("counter"):
                file.seek(0)
                number = int(file.read())
                file.seek(0)
                file.write(str(number + 1))
                file.flush()
"""

ALONE = (
    COUNT
    + """
count(fencelock.connect())
print("counted")
"""
)

ANOTHER_SQLITE = (
    COUNT
    + """
import sqlite3

client = fencelock.connect()
counting = threading.Thread(target=count, args=[client])
counting.start()
store = os.environ["FENCELOCK_URL"].removeprefix("file:")
while counting.is_alive():
    with contextlib.closing(sqlite3.connect(store)) as seen:
        seen.execute("SELECT count(*) FROM lock").fetchone()
print("counted")
"""
)

ANOTHER_COPY = (
    COUNT
    + """
import shutil

first = fencelock.connect()
folder = __file__ + ".copy"
shutil.copytree(os.path.dirname(fencelock.__file__), folder + "/fencelock")
for module in [name for name in sys.modules if name.split(".")[0] == "fencelock"]:
    del sys.modules[module]
sys.path.insert(0, folder)
import fencelock as again
assert again.__file__.startswith(folder)

counting = threading.Thread(target=count, args=[first])
counting.start()
with again.connect() as second:
    with second.lock("other"):
        assert first.lock("other").try_acquire() is None
    count(second)
counting.join()
print("counted")
"""
)


@pytest.mark.ci
@pytest.mark.file
@pytest.mark.parametrize(
    ("host", "counts"), [(ANOTHER_SQLITE, 3), (ANOTHER_COPY, 4)], ids=["sqlite", "copy"]
)
def test_the_store_excludes_while_another_library_opens_it(
    program: Callable[[str], Program], tmp_path: Path, host: str, counts: int
) -> None:
    count = tmp_path / "count"
    count.write_text("0")
    programs = [program(code) for code in (host, ALONE, ALONE)]
    for each in programs:
        each.expect("counted")
        assert each.end()[0] == 0
    assert int(count.read_text()) == (400 if LONG else 100) * counts


CLOSES_ALL = """
import os, sys
import fencelock

lease = fencelock.connect().lock("x", ttl=600).acquire()
# Silence the engine, which may report that its descriptors are gone.
os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
os.closerange(3, os.sysconf("SC_OPEN_MAX"))
print("closed", flush=True)
sys.stdin.read()
os._exit(0)
"""


@pytest.mark.ci
@pytest.mark.file
@pytest.mark.unix("descriptors")
def test_a_holder_that_has_closed_every_descriptor_is_not_dead(
    program: Callable[[str], Program], client: fencelock.Client
) -> None:
    holder = program(CLOSES_ALL)
    holder.expect("closed")
    lock = client.lock("x")
    assert lock.try_acquire() is None
    holder.process.kill()
    holder.process.wait()
    lock.acquire(HANG_LIMIT).release()
