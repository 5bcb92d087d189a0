"""The output of `ls`, `show` and `doctor`, for people and for scripts."""

import json
import re
import shutil
import socket
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from shell import HANG_LIMIT, PROGRAM, eventually, fencelock, holds, listens
from socket_servers import skip_first_pause

Start = Callable[..., subprocess.Popen[str]]


def test_control_characters_in_names_are_escaped(workdir: Path, start: Start) -> None:
    name, label = "a b\n\x1b[31mred\x9b2J", "ann\r\x07"
    start("run", name, "--label", label, "--", "sleep", "600")
    eventually(lambda: holds(name), "it has the lock")
    for shown in [fencelock("ls").stdout, fencelock("show", name).stdout]:
        assert re.search(r"ann\\r\\u\{7\}", shown)
        assert not re.search(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]", shown)
    assert r"a b\n\u{1b}[31mred\u{9b}2J" in fencelock("ls").stdout
    listed = fencelock("ls", "--json").stdout
    assert "\x9b" not in listed
    assert json.loads(listed)["name"] == name


def test_show_lists_the_waiters_behind_the_lines_that_scripts_read(start: Start) -> None:
    def shown() -> Any:
        return json.loads(fencelock("show", "a", "--json").stdout)

    def join(label: str, waiters: int) -> None:
        start("run", "a", "--label", label, "--", "sleep", "600")
        eventually(lambda: holds("a") and shown()["waiters"] == waiters, "it has come")

    for waiters, label in enumerate(["ann", "bob", "cy\x07"]):
        join(label, waiters)
    assert re.fullmatch(
        r"ann has held the lock for \d+ m?s, fencing token \d+\n2 wait\n"
        r"   1\. bob, in the queue for \d+ m?s\n   2\. cy\\u\{7\}, in the queue for \d+ m?s\n",
        fencelock("show", "a").stdout,
    )
    lock = shown()
    bob, cy = lock["queue"]
    assert (bob["label"], cy["label"]) == ("bob", "cy\x07")
    assert HANG_LIMIT > bob["waited"] > cy["waited"] > 0
    assert HANG_LIMIT > lock["holders"][0]["held"] > cy["waited"]
    assert fencelock("ls").stdout.split()[:6] == ["NAME", "HOLDER", "FOR", "FENCE", "WAIT", "a"]


def test_a_client_without_a_label_is_shown_by_host_and_process(start: Start) -> None:
    holder = start("run", "a", "--", "sleep", "600")
    eventually(lambda: "has held" in fencelock("show", "a").stdout, "one holds")
    waiter = start("run", "a", "--label", "", "--", "sleep", "600")
    eventually(lambda: "1 wait" in fencelock("show", "a").stdout, "one waits")
    host, shown = socket.gethostname(), fencelock("show", "a").stdout
    assert shown.startswith(f"{host} pid={holder.pid} has held ")
    assert f"1. {host} pid={waiter.pid}, in " in shown
    assert fencelock("ls").stdout.split()[5:8] == ["a", host, f"pid={holder.pid}"]


def test_a_client_with_an_empty_label_is_shown_by_the_id_of_its_acquire(start: Start) -> None:
    for _ in range(2):
        start("run", "a", "--", "sleep", "600")
    eventually(lambda: "1 wait" in fencelock("show", "a").stdout, "one holds, and one waits")
    # Edge workers store an empty label.
    with closing(sqlite3.connect("locks", isolation_level=None, timeout=HANG_LIMIT)) as store:
        store.executescript("UPDATE lock SET label = ''; UPDATE waiter SET label = ''")
    shown = fencelock("show", "a").stdout
    assert re.fullmatch(r"lease \w{8} has held .*\n1 wait\n   1\. acquire \w{8}, in .*\n", shown)


def test_show_hints_at_ls_for_a_pattern() -> None:
    assert fencelock("run", "order-1", "--", "true").returncode == 0
    done = fencelock("show", "order-*")
    assert (done.returncode, done.stdout) == (0, "nobody holds the lock\n")
    assert "fencelock ls" in done.stderr
    assert fencelock("show", "order-1").stderr == ""


@pytest.mark.ci
def test_ls_fails_if_its_output_cannot_be_written(workdir: Path) -> None:
    with Path("/dev/full").open("w") as full:
        done = subprocess.run([PROGRAM, "ls"], stdout=full, stderr=subprocess.PIPE, text=True)
    assert (done.returncode, "No space left" in done.stderr) == (74, True)


def test_a_list_that_is_cut_says_so_in_a_pipe(start: Start) -> None:
    for name in "abc":
        start("run", name, "--", "sleep", "600")
    eventually(lambda: all(map(holds, "abc")), "the locks are held")
    for options in ([], ["--json"]):
        assert "only the first 2 locks" in fencelock("ls", "--limit", "2", *options).stderr
        assert fencelock("ls", "--limit", "3", *options).stderr == ""
    for limit, marks in [("2", [False, True]), ("3", [False] * 3)]:
        lines = fencelock("ls", "--json", "--limit", limit).stdout.splitlines()
        assert [json.loads(line).get("list_truncated", False) for line in lines] == marks


@pytest.mark.ci
def test_cut_lists_of_holders_and_waiters_say_so(start: Start, redis: Callable[..., str]) -> None:
    url = ["--url", redis()]
    for _ in range(101 + 102):
        start("run", "a", "--slots", "101", "--ttl", "10m", *url, "--", "sleep", "600")
    eventually(lambda: "102 wait" in fencelock("show", "a", *url).stdout, "all have come")
    shown = fencelock("show", "a", *url).stdout
    assert "only 100 holders are listed" in shown and shown.endswith(" and 2 more\n")
    lock = json.loads(fencelock("show", "a", "--json", *url).stdout)
    assert lock["holders_truncated"] and lock["queue_truncated"]
    assert "and 99+ more" in fencelock("ls", *url).stdout


@pytest.fixture
def redis(workdir: Path) -> Iterator[Callable[..., str]]:
    """Yields a function that starts a server, and returns its URL."""
    running: list[subprocess.Popen[bytes]] = []

    def begin(*options: str) -> str:
        program = shutil.which("redis-server")
        assert program, "make setup installs it"
        socket = workdir / "my redis.sock"
        command = [program, "-", "--port", "0", "--unixsocket", str(socket), *options]
        running.append(
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        )
        eventually(lambda: listens(socket), "the server listens")
        skip_first_pause(socket)
        return f"unix://{str(socket).replace(' ', '%20')}"

    yield begin
    for process in running:
        process.kill()
        process.wait()


def remedies(url: str) -> list[str]:
    done = fencelock("doctor", "--json", "--url", url)
    found = [json.loads(line) for line in done.stdout.splitlines()]
    return [line for finding in found for line in finding["remedy"].splitlines()]


@pytest.mark.ci
def test_the_remedies_of_doctor_can_be_run(redis: Callable[..., str]) -> None:
    url = redis("--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru")
    commands = [line for line in remedies(url) if line.startswith("redis-cli")]
    assert len(commands) == 2
    for command in commands:
        done = subprocess.run(command, shell=True, capture_output=True, text=True)
        assert done.stdout.strip() == "OK"
    assert remedies(url) == []


def test_doctor_works_without_the_info_command(redis: Callable[..., str]) -> None:
    done = fencelock("doctor", "--url", redis("--rename-command", "INFO", ""))
    assert done.returncode == 0, done.stdout + done.stderr
    assert "+info" in done.stdout
    assert "ok" in done.stdout.splitlines()[-1], done.stdout


def test_the_doctor_knows_that_hosted_servers_forbid_config(redis: Callable[..., str]) -> None:
    said = remedies(redis("--rename-command", "CONFIG", ""))
    assert any("provider's console" in line for line in said)
    assert not any("redis-cli" in line for line in said)
