"""Programs that make all their imports lazy."""

import subprocess
import sys

import pytest

import fencelock

PROGRAM = """
import sys
import fencelock
lease = fencelock.connect(sys.argv[1]).lock(sys.argv[2], ttl=600).acquire()
print("fencelock._exit" in sys.modules, sys.get_lazy_imports())
"""


@pytest.mark.file
def test_the_exit_releases_without_an_error(client: fencelock.Client, url: str, name: str) -> None:
    command = [sys.executable, "-X", "lazy_imports=all", "-c", PROGRAM, url, name]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert (done.stdout, done.stderr) == ("True all\n", "")
    assert not client.inspect(name).holders
