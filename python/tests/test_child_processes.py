"""The program's functions can start and stop child processes, on whatever thread they run."""

import signal
import subprocess
import sys

import pytest

import fencelock
from conftest import HANG_LIMIT, Server


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no signal masks")
def test_a_credentials_function_can_stop_its_child(own_server: Server) -> None:
    codes: list[int] = []

    def credentials() -> tuple[str, str]:
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
            child.terminate()
        codes.append(child.returncode)
        return "default", "any"

    with fencelock.connect(own_server.url, credentials=credentials, connect_timeout=HANG_LIMIT):
        assert codes[0] == -signal.SIGTERM
