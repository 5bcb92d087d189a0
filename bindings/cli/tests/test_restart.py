"""`fencelock run` while its Redis restarts."""

import json
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from shell import HANG_LIMIT, eventually, fencelock, holders, stop
from socket_servers import Redis

Start = Callable[..., subprocess.Popen[str]]


@pytest.fixture
def server(workdir: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Redis]:
    server = Redis(workdir / "redis.sock")
    server.begin()
    monkeypatch.setenv("FENCELOCK_URL", server.url)
    yield server
    server.end()


def has_waiter(name: str) -> bool:
    return bool(json.loads(fencelock("show", name, "--json").stdout)["queue"])


# The pause after an empty restart takes 10 s.
@pytest.mark.ci
def test_a_run_keeps_its_lock_and_token_through_an_empty_restart(
    server: Redis, workdir: Path, start: Start
) -> None:
    tokens = workdir / "tokens"
    note = 'echo "$FENCELOCK_FENCE" >> tokens'
    work = f"{note}; until [ -e finish ]; do sleep 0.05; done"
    holder = start("run", "x", "--ttl", "5m", "--", "sh", "-c", work)
    eventually(lambda: tokens.exists() and tokens.read_text().endswith("\n"), "the command runs")
    fence = int(tokens.read_text())
    standby = start("run", "x", "--", "sh", "-c", note)
    eventually(lambda: has_waiter("x"), "the standby waits")

    # The holder is frozen, so that its rivals reach the empty server first.
    stop(holder.pid)
    server.end()
    server.begin(skips_pause=False)
    eventually(lambda: "cmd=eval" in server.ask("CLIENT", "LIST"), "the standby is back")
    early = fencelock("run", "x", "-n", "--", "sh", "-c", note)
    assert (early.returncode, "grants no lock" in early.stderr) == (69, True), early.stderr

    holder.send_signal(signal.SIGCONT)
    eventually(lambda: has_waiter("x"), "the pause is over, and the standby waits again")
    assert [int(each["fence"]) for each in holders("x")] == [fence]
    assert fencelock("run", "x", "-n", "--", "sh", "-c", note).returncode == 75
    assert tokens.read_text() == f"{fence}\n"

    (workdir / "finish").touch()
    assert (holder.wait(HANG_LIMIT), standby.wait(HANG_LIMIT)) == (0, 0)
    _, later = map(int, tokens.read_text().split())
    assert later > fence
