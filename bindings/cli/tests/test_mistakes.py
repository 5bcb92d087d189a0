"""Calls that would run a command without its lock, or show a password."""

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from shell import ask_system, eventually, fencelock, holds, tree


@pytest.mark.parametrize("words", [["--"], ["-n", "--"], ["--ttl", "5s", "--"]])
def test_a_run_without_a_name_before_the_separator_is_refused(words: list[str]) -> None:
    done = fencelock("run", *words, "./wrapper", "echo", "ran")
    assert (done.returncode, done.stdout) == (64, "")
    assert "fencelock run NAME -- COMMAND" in done.stderr


def test_the_separator_may_be_missing_or_belong_to_the_command() -> None:
    assert fencelock("run", "job", "echo", "ran").stdout == "ran\n"
    assert fencelock("run", "job", "echo", "--", "ran").stdout == "-- ran\n"


@pytest.mark.parametrize(
    "words", [["run", "job", "echo", "ran"], ["ls"], ["show", "a"], ["doctor"]]
)
def test_a_store_in_memory_is_refused(words: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCELOCK_URL", "memory:")
    done = fencelock(*words)
    assert (done.returncode, done.stdout) == (64, "")
    assert "file:PATH" in done.stderr


@pytest.mark.parametrize("is_joined", [False, True])
def test_a_running_command_does_not_show_its_url(
    start: Callable[..., subprocess.Popen[str]], monkeypatch: pytest.MonkeyPatch, is_joined: bool
) -> None:
    url = f"file:{Path('locks').resolve()}?prefix=hunter2"
    run = start("run", *([f"--url={url}"] if is_joined else ["--url", url]), "job", "sleep", "600")
    monkeypatch.setenv("FENCELOCK_URL", url)
    eventually(lambda: holds("job"), "the lock is taken")
    shown = ask_system("ps", "-ww", "-o", "args=", "-p", ",".join(map(str, tree(run.pid))))
    assert "job sleep 600" in shown and "hunter2" not in shown, shown


@pytest.mark.parametrize(
    "words",
    [
        *("URL", "doctor URL", "run URL -- true", "run job URL -- true"),
        *("run -w URL job true", "run -wURL job true", "run --ttl=URL job true"),
    ],
)
def test_a_misplaced_url_is_not_quoted(words: str) -> None:
    done = fencelock(*words.replace("URL", "redis://:hunter2@127.0.0.1:1").split())
    assert done.returncode in {64, 127}
    assert "URL" in done.stderr and "hunter2" not in done.stderr, done.stderr
