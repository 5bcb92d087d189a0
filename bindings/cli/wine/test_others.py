"""The other subcommands on Windows, and `run --metrics`."""

from __future__ import annotations

import json
import signal
import socket
import urllib.request
from pathlib import Path

import pytest
from metrics import lint, samples
from shell import HANG_LIMIT, Terminal, eventually
from stage import WINE, Stage, await_waiter, fencelock

on_each_store = pytest.mark.usefixtures("each_store")


@on_each_store
def test_ls_show_doctor_and_exporter_see_a_holder(stage: Stage) -> None:
    stage.fencelock("run", "Größe", "--", "actor", "command")
    stage.meet("command")
    assert "Größe" in fencelock("ls").stdout
    [holder] = json.loads(fencelock("show", "Größe", "--json").stdout)["holders"]
    assert holder["label"].split(" pid=")[0].lower() == socket.gethostname().split(".")[0].lower()
    doctor = fencelock("doctor")
    assert (doctor.returncode, bool(doctor.stdout), doctor.stderr) == (0, True, "")
    exporter = stage.begin(
        [*WINE, "exporter", "--listen", "127.0.0.1:0", "--top-after", "0"], "url"
    )
    eventually(lambda: Path("url").read_text().endswith("\n"), "the exporter listens")
    with urllib.request.urlopen(Path("url").read_text().strip(), timeout=HANG_LIMIT) as answer:
        page = answer.read().decode()
    lint(page)
    assert "Größe" in page
    # Wine turns SIGINT into Ctrl-C.
    exporter.send_signal(signal.SIGINT)
    assert exporter.wait(HANG_LIMIT) == 0


def test_scripts_are_printed_and_unix_only_urls_are_refused() -> None:
    assert "Register-ArgumentCompleter" in fencelock("completions", "powershell").stdout
    assert "create" in fencelock("postgres-schema").stdout.lower()
    for url, named in [("file:locks.db?mode=group", "mode"), ("unix:///no.sock", "Unix")]:
        done = fencelock("run", "a", "--url", url, "--", "actor", "command")
        assert (done.returncode, named in done.stderr) == (64, True), done.stderr


def test_top_shows_a_holder_and_releases_its_lock(stage: Stage, terminal: Terminal) -> None:
    run = stage.fencelock("run", "job", "--label", "annabel", "--grace", "0", "--", "actor", "it")
    stage.meet("it")
    terminal.type(f"{' '.join(WINE)} top; echo code $?\n")
    terminal.wait_for("annabel")
    terminal.type("jfy")
    assert run.wait(HANG_LIMIT) == 76
    terminal.type("q")
    terminal.wait_for("code 0")


def value(name: str, outcome: str = "") -> float:
    found = samples(Path("job.prom").read_text()).items()
    return sum(
        it for key, it in found if key.startswith(f"fencelock_run_{name}{{") and outcome in key
    )


def test_metrics_count_runs_that_live_end_and_are_killed(stage: Stage) -> None:
    shell, line = stage.shell(), "fencelock run job --metrics job.prom -- actor command"
    first = shell.start(line)
    stage.meet("command")
    shell.start(line)
    await_waiter("job")
    eventually(lambda: (value("running"), value("waiting")) == (1, 1), "both runs are shown")
    assert shell.number(f"kill {first}")
    stage.meet("command").send("exit 70000")
    assert shell.code() == 70000
    lint(Path("job.prom").read_text())
    assert (value("running"), value("waiting"), value("last_exit_code")) == (0, 0, 70000)
    assert [value("outcomes_total", way) for way in ["killed", "failure", ""]] == [1, 1, 2]
    assert not list(Path().glob(".job.prom*"))


def test_metrics_wait_for_a_collector_that_reads_the_file(stage: Stage) -> None:
    run = stage.fencelock("run", "job", "--metrics", "job.prom", "--", "actor", "command")
    command, collector = stage.meet("command"), stage.shell()
    eventually(lambda: value("running"), "the run is shown")
    assert collector.number("open:job.prom")
    command.send("exit 0")
    eventually(lambda: list(Path().glob(".job.prom*.new")), "the new file is written")
    collector.send("exit 0")
    assert (run.wait(HANG_LIMIT), value("outcomes_total", "success")) == (0, 1)
