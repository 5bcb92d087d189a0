"""What a run does on a healthy server. A unit test has the margins of every TTL and grace time."""

import subprocess
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path

import pytest
from metrics import server
from shell import HANG_LIMIT, eventually, fencelock, holders, holds

Start = Callable[..., subprocess.Popen[str]]


@pytest.mark.ci
@pytest.mark.parametrize("store", ["file", "redis", "postgres", "zookeeper", "kubernetes"])
def test_a_command_outlasts_the_renewal_of_its_lease(
    store: str, start: Start, workdir: Path
) -> None:
    arguments = [] if store == "redis" else [store]
    with nullcontext(f"file:{workdir}/locks") if store == "file" else server(*arguments) as url:
        run = ["run", "--url", url, "--server-timeout", "60s"]
        times = ["18s", "18s --grace 0", "18s --grace 6s", "1h", "1h --grace 20m"]
        runs = [start(*run, each, "--ttl", *each.split(), "--", "sleep", "7") for each in times]
        assert [each.wait(HANG_LIMIT) for each in runs] == [0] * len(times)
        assert ("grace time is cut to 2.8 s" in runs[2].communicate()[1]) == (store == "zookeeper")


def test_a_tiny_ttl_counts_as_a_second(start: Start) -> None:
    def shown_ttls() -> list[float]:
        start("run", "x", "-n", "--ttl", "50ms", "--", "sleep", "600")
        return [of["ttl"] for of in holders("x")]

    eventually(lambda: shown_ttls() == [1], "the lease has a TTL of 1 s")


def test_a_timeout_names_the_holder(start: Start) -> None:
    start("run", "x", "--label", "host-7", "--", "sleep", "600")
    eventually(lambda: holds("x"), "it has the lock")
    wait = ["run", "x", "-w", "500ms", "--", "true"]
    eventually(lambda: "held by host-7 for " in fencelock(*wait).stderr, "the holder is named")


def test_doctor_names_the_price_of_a_chosen_recovery_pause() -> None:
    with server() as url:
        without = fencelock("doctor", "--url", url).stdout
        paused = fencelock("doctor", "--url", f"{url}?recovery_pause=30s").stdout
        short = fencelock("doctor", "--url", f"{url}?recovery_pause=30s", "--ttl", "1m")
    assert "--ttl is longer than recovery_pause" in short.stdout
    assert "a recovery pause begins" in short.stderr
    assert "recovery_pause" not in without
    assert "no lock is granted for 30 s" in paused
