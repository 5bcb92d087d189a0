"""Tests of the harness, with a scripted adapter in place of a contender."""

from __future__ import annotations

import json
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
import run
from harness import overview, pinned
from harness.connection import Connection
from harness.contenders import Contender
from harness.measures.renewal import Load, Renewal
from harness.participant import Participant
from harness.server import Server

# Has one connection. While it keeps its leases, the server loses all subscribers.
ADAPTER = """
import socket, sys
connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
for line in sys.stdin:
    if line.startswith("keep"):
        connection.sendall(b"CLIENT KILL TYPE pubsub\\r\\n")
        connection.recv(100)
        print("keeping\\nok 1 1 0", flush=True)
    else:
        print("ok ops=keep", flush=True)
"""


def test_connections_that_other_clients_close_are_not_counted() -> None:
    core = min(pinned.ALLOWED)
    with ExitStack() as stack:
        server = Server("redis-server", core)
        stack.callback(server.stop)
        for _ in range(40):
            other = Connection(server.port)
            stack.callback(other.close)
            other.request("SUBSCRIBE", "idle")
        command = [sys.executable, "-c", ADAPTER, str(server.port)]
        participant = Participant(Contender("scripted", "", command), command, core, [])
        stack.callback(participant.shrink, 0)
        participant.grow(1)
        (kept,) = Renewal([Load(1, 0.03)], 0, server).turn(participant)
    assert kept.connections == 1
    # The closed connections had more than 800 kB of buffers.
    assert abs(kept.server_bytes) < 300_000


def test_saved_results_are_published_as_page_overview_and_chart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    performance = Path(shutil.copy(overview.PERFORMANCE_PAGE, tmp_path))
    monkeypatch.setattr(overview, "PERFORMANCE_PAGE", performance)
    monkeypatch.setattr(overview, "RESULTS_PAGE", tmp_path / "results.md")
    times = {"p50_ns": 123_000, "p99_ns": 200_000, "mean_ns": 130_000, "ratio": None}
    handoff = times | {"per_section": {"requests": 2, "script_calls": 2}}
    machine = {"cpu": "Test CPU", "cores": 4, "core_of_server": 3, "redis": "7.2.0"}
    moment = {"at": "2026-01-02", "commit": "abc1234", "load_before": [0], "load_after": [0]}
    results = {
        "environment": machine | moment,
        "settings": {"quick": False, "pause": [5, 30]},
        "client_cores": {"m1": 3, "m2": 0},
        "measures": {"m1": {"fencelock-go-wasm": times}, "m2": {"fencelock-go-wasm": handoff}},
        "failed": {},
    }
    (saved := tmp_path / "results.json").write_text(json.dumps(results))
    monkeypatch.setattr(sys, "argv", ["run.py", "--publish", str(saved)])

    assert run.main() == 0

    page, published = overview.RESULTS_PAGE.read_text("utf-8"), performance.read_text("utf-8")
    assert "| fencelock-go-wasm | 123.0 | 200.0 | 130.0 | - |" in page
    assert "| **Go, default (WebAssembly)** | 123 | 0.12 |  |  |" in published
    assert "on 4 cores (Test CPU) with Redis 7.2.0" in published
    assert "| redis-py |" not in published, "a row of the earlier run is left"
    assert (tmp_path / "chart.png").read_bytes().startswith(b"\x89PNG")
