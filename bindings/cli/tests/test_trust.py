"""Warnings that a URL is less safe than it looks."""

import socket
from pathlib import Path

import pytest
from shell import fencelock


def test_an_unchecked_certificate_is_reported_without_verbose(tmp_path: Path) -> None:
    # The port is ours, and refuses connections.
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        query = f"sslmode=require&sslrootcert={tmp_path}/missing.crt"
        url = f"postgres://app@127.0.0.1:{reserved.getsockname()[1]}/shop?{query}"
        done = fencelock("ls", "--url", url)
    assert "certificate is not checked" in done.stderr
    assert "DEBUG" not in done.stderr
    assert "\x1b" not in done.stderr, "the log has colours, although it goes into a pipe"


@pytest.mark.parametrize("words", ["run a -- true", "doctor"])
def test_a_prefix_with_a_parameter_is_refused(
    workdir: Path, monkeypatch: pytest.MonkeyPatch, words: str
) -> None:
    monkeypatch.setenv("FENCELOCK_URL", f"file:{workdir}/locks?prefix=shop:,mode=group")
    done = fencelock(*words.split())
    assert done.returncode != 0
    assert "mode is part of the prefix" in done.stdout + done.stderr


@pytest.mark.parametrize("url", ["rediss://{}", "zookeeper+tls://{}", "kubernetes://{}/jobs"])
def test_accepting_any_certificate_is_reported_once(url: str) -> None:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        url = (
            url.format(f"127.0.0.1:{reserved.getsockname()[1]}")
            + "?danger_accept_invalid_certs=true"
        )
        done = fencelock("ls", "--server-timeout", "100ms", "--url", url)
    assert done.stderr.count("danger_accept_invalid_certs is set") == 1
