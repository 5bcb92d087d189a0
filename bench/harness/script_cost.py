"""Measures the server's CPU time for each script."""

from collections.abc import Callable
from dataclasses import dataclass

from harness.connection import Connection, encode_command
from harness.script_cases import CASES, Case, Scripts, channel
from harness.server import Server


@dataclass(frozen=True)
class Cost:
    case: str
    pipelined_us: float
    """Calls pipelined on one connection: the cost of the script alone."""
    own_us: float
    """Concurrent calls on separate connections: includes socket reads and writes."""
    alone_us: float
    """Sequential calls: also includes the server's wake-up."""


def script_costs(server: Server, calls: int, rounds: int) -> list[Cost]:
    control = Connection(server.port)
    scripts = Scripts(control)
    crowd = [Connection(server.port) for _ in range(calls)]
    # Each waiting client is notified on a separate connection.
    listeners = [Connection(server.port) for _ in range(calls)]
    for number, listener in enumerate(listeners):
        listener.request("SUBSCRIBE", channel(number))
    try:
        return [_cost(server, control, scripts, crowd, case, rounds) for case in CASES]
    finally:
        for wire in (control, *crowd, *listeners):
            wire.close()


def _cost(
    server: Server,
    control: Connection,
    scripts: Scripts,
    crowd: list[Connection],
    case: Case,
    rounds: int,
) -> Cost:
    before = [scripts.command(call) for call in case.before(len(crowd))]
    timed = [encode_command(scripts.command(call)) for call in case.timed(len(crowd))]

    def busy_s(run: Callable[[], list[object]]) -> float:
        server.flush_all()
        control.request_all(before)
        start = server.cpu_seconds()
        replies = run()
        used = server.cpu_seconds() - start
        if wrong := [answer for answer in replies if not case.is_expected(answer)]:
            raise RuntimeError(f"{case.name}: {wrong[0]!r}")
        return used

    def pipelined() -> list[object]:
        control.socket.sendall(b"".join(timed))
        return [control.reply() for _ in timed]

    def own() -> list[object]:
        with server.paused():
            for wire, call in zip(crowd, timed, strict=True):
                wire.socket.sendall(call)
        return [wire.reply() for wire in crowd]

    def alone() -> list[object]:
        replies = []
        for wire, call in zip(crowd, timed, strict=True):
            wire.socket.sendall(call)
            replies.append(wire.reply())
        return replies

    least = [min(busy_s(run) for _ in range(rounds)) for run in (list, pipelined, own, alone)]
    return Cost(case.name, *((used - least[0]) * 1e6 / len(timed) for used in least[1:]))
