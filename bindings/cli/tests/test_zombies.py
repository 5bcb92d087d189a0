"""`run` reaps its guard, as the init process of a container may not reap orphans."""

import subprocess
import sys
from collections.abc import Callable

import pytest
from shell import HANG_LIMIT, PROGRAM, SHORT_WAIT, eventually, holds

ADOPTER = """
import ctypes, os, subprocess, sys
PR_SET_CHILD_SUBREAPER = 36
assert ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
code = subprocess.run(sys.argv[1:]).returncode
try:
    print("adopted", os.wait())
except ChildProcessError:
    print(code)
"""

ENDINGS = {
    "success": (["free", "--", "true"], 0),
    "failure": (["free", "--", "false"], 1),
    "no such command": (["free", "--", "./missing"], 127),
    "taken": (["-n", "taken", "--", "true"], 75),
    "timeout": (["-w", SHORT_WAIT, "taken", "--", "true"], 75),
    "wrong URL": (["--url", "nothing:", "free", "--", "true"], 64),
    "max hold": (["--max-hold", "100ms", "free", "--", "sleep", "600"], 76),
    "killed guard": (["-n", "free", "--", "sh", "-c", "kill -KILL $PPID"], 137),
}


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has subreapers")
@pytest.mark.parametrize("ending", ENDINGS)
def test_run_leaves_no_process(ending: str, start: Callable[..., object]) -> None:
    words, code = ENDINGS[ending]
    if "taken" in words:
        start("run", "taken", "--", "sleep", "600")
        eventually(lambda: holds("taken"), "the lock is taken")
    command = [sys.executable, "-c", ADOPTER, PROGRAM, "run", *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG_LIMIT)
    assert done.stdout == f"{code}\n", done.stderr
