"""Warnings that a connection is less safe than its settings suggest."""

from __future__ import annotations

import socket
from pathlib import Path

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
