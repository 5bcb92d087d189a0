"""Tests of the harness, with a scripted adapter in place of a contender."""

import json
import random
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import features
import incident
import pytest
import run
import second_holders
import sets
from harness import overview, pinned, slow_relay
from harness.adapter_process import AdapterProcess, ContenderError
from harness.connection import Connection, encode_command
from harness.contenders import CONTENDERS, Contender
from harness.feature_list import Feature
from harness.measure import Measure, Results, RoundLimits
from harness.measures.connections import Connections
from harness.measures.distant_pair import DistantPair
from harness.measures.pair import Pair
from harness.measures.renewal import Load, Renewal
from harness.measures.scope import Scope
from harness.participant import Participant
from harness.proxy import Proxy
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


@pytest.fixture
def server() -> Iterator[Server]:
    started = Server("redis-server", min(pinned.ALLOWED))
    yield started
    started.stop()


# A pair is a PING, and each waiter opens a connection. The first 1,000 pairs of a process report
# an hour, like code that is not compiled yet, and later ones report their real time.
JIT_ADAPTER = """
import socket, sys, time
def connect():
    return socket.create_connection(("127.0.0.1", int(sys.argv[1].rpartition(":")[2])))
connection, done = connect(), 0
def pair():
    global done
    start, done = time.monotonic_ns(), done + 1
    connection.sendall(b"PING\\r\\n")
    connection.recv(100)
    return time.monotonic_ns() - start if done > 1000 else 3600 * 10**9
for line in sys.stdin:
    match line.split():
        case ["hello"]:
            print("ok ops=fresh,pair,scope,crowd", flush=True)
        case ["fresh" | "pair" | "scope", _, count]:
            print("ok", *(pair() for _ in range(int(count))), flush=True)
        case ["crowd", _, waiters]:
            waiting = [connect() for _ in range(int(waiters))]
            print("waiting", flush=True)
        case _:
            print("ok", flush=True)
"""
COLD_NS = 3600 * 10**9


def measure_jit_adapter(
    measure: Measure[Any], server: Server, warm_pairs: int = 1000
) -> dict[str, Any]:
    """Returns the figures of one round."""
    contender = Contender("jit", "", [sys.executable, "-c", JIT_ADAPTER], warm_pairs=warm_pairs)
    measure.core = min(pinned.ALLOWED)
    participant = Participant(contender, [*contender.command, server.url], measure.core, [])
    try:
        participant.grow(1)
        measure.run([participant], RoundLimits(1, 1), 0, random.Random(1))
    finally:
        participant.shrink(0)
    assert not measure.failed
    return measure.figures()["jit"]


def test_only_warm_pairs_are_timed(server: Server) -> None:
    assert measure_jit_adapter(Pair(20, server), server, warm_pairs=0)["p50_ns"] == COLD_NS
    figures = measure_jit_adapter(Pair(20, server), server)
    assert figures["p99_ns"] < COLD_NS
    assert figures["server_ns"] > 0
    assert measure_jit_adapter(Scope(20), server)["p99_ns"] < COLD_NS


def test_distant_pairs_are_warm_and_delayed(server: Server) -> None:
    figures = measure_jit_adapter(DistantPair(server, max(pinned.ALLOWED)), server)
    assert 500_000 <= figures["p50_ns"] <= figures["p99_ns"] < COLD_NS


def test_connections_are_counted_with_one_caller_and_with_many(server: Server) -> None:
    figures = measure_jit_adapter(Connections(server), server)
    assert figures == {"one_caller": 1, "many_waiters": 101}


def test_every_contender_on_a_jit_compiler_has_a_warm_up() -> None:
    compiled = [
        c for c in CONTENDERS if {"node", "java", "ruby"} & {Path(w).name for w in c.command}
    ]
    assert compiled
    assert [c.name for c in compiled if not c.warm_pairs] == []


Publish = Callable[[Results], tuple[str, str]]
TIMES = {"p50_ns": 123_000, "p99_ns": 200_000, "mean_ns": 130_000, "ratio": None}
HANDOFF = TIMES | {"per_section": {"requests": 2, "script_calls": 2}}


@pytest.fixture
def publish(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Publish:
    """Publishes saved results into a temporary folder, and returns the two pages."""
    performance = Path(shutil.copy(overview.PERFORMANCE_PAGE, tmp_path))
    monkeypatch.setattr(overview, "PERFORMANCE_PAGE", performance)
    monkeypatch.setattr(overview, "RESULTS_PAGE", tmp_path / "results.md")

    def publish_saved(results: Results) -> tuple[str, str]:
        (saved := tmp_path / "results.json").write_text(json.dumps(results))
        monkeypatch.setattr(sys, "argv", ["run.py", "--publish", str(saved)])
        assert run.main() == 0
        return overview.RESULTS_PAGE.read_text("utf-8"), performance.read_text("utf-8")

    return publish_saved


def results_of(commit: str, **measures: dict[str, Any]) -> Results:
    machine = {"cpu": "Test CPU", "cores": 4, "core_of_server": 3, "redis": "7.2.0"}
    moment = {"at": "2026-01-02", "commit": commit, "load_before": [0], "load_after": [0]}
    return {
        "environment": machine | moment,
        "settings": {"quick": False, "pause": [5, 30]},
        "client_cores": {"m1": 3, "m2": 0, "m12": 3, "m13": 0},
        "methods": {"m1": Pair.method},
        "measures": measures,
        "failed": {},
        "is_warm": True,
    }


def test_saved_results_are_published_as_page_overview_and_chart(
    publish: Publish, tmp_path: Path
) -> None:
    go = "fencelock-go-wasm"
    page, published = publish(results_of("abc1234", m1={go: TIMES}, m2={go: HANDOFF}))
    assert "| fencelock-go-wasm | 123.0 | 200.0 | 130.0 | - | - |" in page
    assert "| **Go, default (WebAssembly)** | 123 | 0.12 |" in published
    assert "on 4 cores (Test CPU) with Redis 7.2.0" in published
    assert "| redis-py |" not in published, "a row of the earlier run is left"
    assert (tmp_path / "chart.png").read_bytes().startswith(b"\x89PNG")
    assert overview.WARM in published


def test_the_first_table_has_the_network_the_server_and_the_connections(publish: Publish) -> None:
    _, published = publish(
        results_of(
            "abc1234",
            m1={"redsync": TIMES | {"server_ns": 31_400}, "filelock": TIMES},
            m12={"redsync": TIMES | {"p50_ns": 1_149_000}},
            m13={"redsync": {"one_caller": 1, "many_waiters": 20}},
        )
    )
    assert "| client | pair, µs | over a network, ms | server, µs | connections |" in published
    assert "| redsync | 123 | 1.15 | 31 | 1 / 20 |" in published
    assert "| filelock | 123 |  |  |  |" in published


def test_aims_and_drop_ins_are_compared_round_by_round(publish: Publish) -> None:
    rounds = {"redsync": [100, 400, 200], "redsync-drop-in": [150, 200, 400]}
    rounds["fencelock-go-wasm"] = [90, 360, 400]
    m1 = {name: TIMES | {"rounds": times} for name, times in rounds.items()}
    page, _ = publish(results_of("abc1234", m1=m1))
    assert "| fencelock-go-wasm | redsync | 0.90 (0.90 to 2.00) | 1.35 | yes |" in page
    assert "| redsync | 123.0 | 123.0 | 1.50 (0.50 to 2.00) |" in page
    assert page.index("## M1") < page.index("## Aims")
    page, _ = publish(results_of("later", m2={"redsync": HANDOFF}))
    assert "| redsync | 123.0 | 123.0 | 1.50 (" in page, "the drop-ins were not kept with M1"


def test_a_measure_that_a_run_lacks_keeps_its_figures_and_their_date(publish: Publish) -> None:
    publish(results_of("first", m2={"redsync": HANDOFF}))
    publish(results_of("second", m1={"redsync": TIMES}))
    _, published = publish(results_of("third", m1={"redsync": TIMES}))
    assert "| redsync | 123 | 0.12 |" in published
    assert "has the lock. This was measured on 2026-01-02 at commit first." in published


def test_figures_of_another_method_are_never_published(
    publish: Publish, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = results_of("first", m1={"redsync": TIMES})
    publish(old)
    monkeypatch.setattr(Pair, "method", "Each pair is different now.")
    with pytest.raises(SystemExit, match="M1 was measured by another method"):
        publish(old)
    _, published = publish(results_of("second", m2={"redsync": HANDOFF}))
    assert "| redsync | 0.12 |" in published


def test_cold_figures_are_neither_published_nor_kept(publish: Publish) -> None:
    with pytest.raises(SystemExit, match="did not warm up"):
        publish(results_of("first", m1={"redsync": TIMES}) | {"is_warm": False})
    page, _ = publish(results_of("first", m1={"redsync": TIMES}))
    overview.RESULTS_PAGE.write_text(page.replace(overview.WARM, ""), encoding="utf-8")
    page, published = publish(results_of("second", m2={"redsync": HANDOFF}))
    assert "## M1" not in page
    assert "| redsync | 0.12 |" in published


def test_a_lease_is_lost_if_its_key_was_ever_missing() -> None:
    with ExitStack() as stack:
        server = Server("redis-server", min(pinned.ALLOWED))
        stack.callback(server.stop)
        client = stack.enter_context(closing(Connection(server.port)))
        keys = ["lock:renewed", "lock:deleted", "lock:deleted-restored", "lock:expired-restored"]
        client.request_all(("SET", key, "token") for key in [*keys, "other"])
        watch = stack.enter_context(closing(incident.LossWatch(server.port, keys)))
        client.request("PEXPIRE", "lock:renewed", "600000")
        assert watch.count_lost() == 0
        client.request("DEL", "lock:deleted", "lock:deleted-restored", "other")
        client.request("SET", "lock:expired-restored", "token", "PXAT", "1")
        client.request_all(("SET", key, "token", "NX") for key in keys[2:])
        assert watch.count_lost() == 3
        assert watch.count_lost() == 1


@pytest.mark.parametrize(
    ("ends_s", "expected"),
    [
        ([10.5, 11.5, 12.5], 0.5),
        ([11.5, 11.5, 12.5], 1.5),
        ([10.5, 12.5, 12.5], 2.5),
        ([10.5, incident.FAILED, 12.5], 2.5),
        ([10.5, 11.5, incident.PENDING], None),
    ],
)
def test_recovery_follows_the_last_bad_call(ends_s: list[float], expected: float | None) -> None:
    starts = [seconds * 10**9 for seconds in (10, 11, 12)]
    ends = [int(end * 1e9 if end > 0 else end) for end in ends_s]
    assert incident.recovery_s(starts, ends) == expected


def test_the_relay_counts_commands_wherever_reads_divide_them() -> None:
    stream = encode_command(["SET", "", "*1\r\n$4\r\nPING\r\n"]) * 3
    for size in range(1, len(stream) + 1):
        counter = slow_relay.CommandCounter()
        assert sum(counter.count(stream[i : i + size]) for i in range(0, len(stream), size)) == 3


def test_the_relay_queues_commands_and_saves_up_no_idle_time() -> None:
    limit = slow_relay.RateLimit(100)
    waits = [limit.reserve(200, now) + slow_relay.CATCH_UP_S for now in (10, 11, 60)]
    assert waits == pytest.approx([2, 3, 2])


def test_the_relay_breaks_connections_and_accepts_new_ones() -> None:
    core = min(pinned.ALLOWED)
    with ExitStack() as stack:
        server = Server("redis-server", core)
        stack.callback(server.stop)
        relay = AdapterProcess([sys.executable, slow_relay.__file__, str(server.port)], core)
        stack.callback(relay.stop)
        for _ in range(2):
            with closing(Connection(int(relay.features["port"]))) as client:
                assert client.request("PING") == "PONG"
                relay.request("break 1000")
                assert client.socket.recv(1) == b""


def test_sets_are_compared_over_the_rounds_that_both_libraries_ran() -> None:
    def make_turn(*moments_ms: int) -> sets.Turn:
        return sets.parse_turn([str(ms * 10**6) for ms in moments_ms])

    turns = [make_turn(0, 5, 5, 10), make_turn(0, 50, 50, 100)]
    baseline = sets.Case("free", 2, sets.RIVALS[0], turns)
    ours = sets.Case("free", 2, sets.OURS[0], [make_turn(0, 12, 12, 20)])
    assert sets.format_figures(ours, baseline) == ["20.0", "2.00 (2.00 to 2.00)", "12.0", "8.0"]
    with pytest.raises(ContenderError, match="overlapped"):
        make_turn(0, 5, 7, 12, 0, 6, 8, 13)


@pytest.mark.parametrize(
    ("action", "turn_s", "run_s", "shown"),
    [("exit", 60, 60, "failed"), ("read _", 0.2, 60, "timed out"), ("read _", 60, 0.2, "of time")],
)
def test_a_row_of_sets_says_why_it_has_no_figures(
    action: str, turn_s: float, run_s: float, shown: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sets, "TURN_LIMIT_S", turn_s)
    library = Contender("broken", "", ["sh", "-c", f"read _; echo ok; read _; {action}"])
    case = sets.Case("free", 2, library)
    core = min(pinned.ALLOWED)
    with ExitStack() as stack, suppress(sets.OutOfTimeError):
        server = Server("redis-server", core)
        stack.callback(server.stop)
        proxy = Proxy(server, core)
        stack.callback(proxy.stop)
        runner = sets.Runner(proxy, core, time.monotonic() + run_s)
        stack.callback(runner.stop, library.name)
        runner.measure(case)
    assert shown in sets.format_figures(case, None)[0]


def test_the_table_of_features_shows_ratios_gaps_and_failures() -> None:
    script = """while read feature _ size _; do case $feature in
        broken) exit;; hello) echo ok;; pair) echo ok 4000;; *) echo ok "$size"0000;;
    esac; done"""
    rows = [Feature("slow", ""), Feature("broken", ""), Feature("absent", "", lacking=("file",))]
    columns = [features.Column("file", "python")]
    cases = features.make_cases(columns, rows)
    adapters = {"python": Contender("python", "", ["sh", "-c", script])}
    features.Runner(adapters, [], min(pinned.ALLOWED)).run_rounds(cases, rounds=2)
    lines = features.format_table(columns, rows, cases).splitlines()[2:]
    cells = [line.split("|")[-2].strip() for line in lines]
    assert cells == ["**4 µs**", "2.5 / 250", "**failed** / **failed**", "lacks it"]


def test_a_silent_host_that_cannot_run_gives_an_error_and_no_figure(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    result = second_holders.Result("1", 0, 3, [0.1, 0.2, 0.9])
    monkeypatch.setattr(second_holders, "measure", lambda *_: [result])
    # The path has the server, but not the tools for namespaces.
    (tmp_path / "redis-server").symlink_to(str(shutil.which("redis-server")))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(sys, "argv", ["", "--only", "fencelock", "--faults", "none", "silent-host"])
    with pytest.raises(SystemExit, match="needs root or user namespaces"):
        second_holders.main()
    lines = capsys.readouterr().out.splitlines()
    assert "| no fault | 0.20 (0.90) |" in lines
    assert lines.count(f"| {second_holders.SilentHost.title} | not run |") == 2
