"""Counts second holders after faults, and times how soon a free lock is granted again.

.venv/bin/python bench/second_holders.py takes several minutes, and prints Markdown tables. It uses
the package of FENCELOCK_BENCH_PYTHON or .venv. bench/results/other.md has the method.
The silent host needs network namespaces: root or user namespaces, and ip, unshare and nsenter.

Each library has two processes, the holder and the rival. Each process has a client for each trial,
as a trial has a server of its own. The adapters answer:

    hello           ok version=VERSION
    connect URL...  makes a client for each URL
    hold            each client takes the lock
    release         each client releases it; ok, then 1 for each that still had it, else 0
    poll            each client starts to try for the lock, until it gets it
    granted         ok, then 1 for each client that has got it, else 0
    time INDEX      this client starts to try for another lock, which is free, until it gets it
    join URL        starts a further client, which connects, and then does as for `poll` and `time`
    times           ok, then the seconds that this took, for each client that has got it
"""

import argparse
import itertools
import sched
import shlex
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import contenders, network, pinned
from harness.adapter_process import AdapterProcess
from harness.connection import Connection, ServerError
from harness.contenders import BENCH, OUT, VENV_PYTHON, Contender
from harness.figures import row, table_header
from harness.tools import Tool

REDIS_PY = "redis==8.2.1"
# Longer than fencelock's TTL and its longest default pause, so that waiting alone can't pass.
WORK_AFTER_FAULT_S = 15
WORK_BEFORE_FAULT_S = 1
DOWNTIME_S = 1
# A library's trials begin their faults evenly over this time, which is a renewal's interval in
# fencelock. A renewal reveals a fault, so the result could otherwise depend on one lucky moment.
SPREAD_S = 10 / 3
NOT_RUN = "not run"
LIMIT_S = 60
# A key that is written just after the grant, with an expiry. Each fault must lose it.
CANARY = "canary"
CORES = itertools.cycle(sorted(pinned.ALLOWED))


class TrialError(Exception):
    """A trial did not go as the method says, so its result would mean nothing."""


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + LIMIT_S
    while not is_done():
        if time.monotonic() > deadline:
            raise TrialError(f"waited {LIMIT_S} s for {what}")
        time.sleep(0.02)


class Redis:
    """A private server that can be killed, and started again with the same port and folder."""

    host = "127.0.0.1"

    def __init__(self, stack: ExitStack, *options: str) -> None:
        # A bound socket that doesn't listen reserves the port while the server is down.
        reservation = stack.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        self.port: int = reservation.getsockname()[1]
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="fencelock-bench-"))
        self._command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self.port)]
        self._command += ["--dir", folder, "--save", "", "--repl-diskless-sync-delay", "0"]
        self._command += options
        stack.callback(self.kill)
        self.start()

    def start(self) -> None:
        self._process = pinned.start(self._command, next(CORES), subprocess.DEVNULL, pipes=False)
        wait_until("a server to start", self._is_ready)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    @property
    def url(self) -> str:
        return f"redis://{self.host}:{self.port}"

    def request(self, *words: str) -> Any:
        with closing(Connection(self.port, self.host)) as connection:
            return connection.request(*words)

    def info(self, field: str) -> str:
        return str(self.request("INFO").partition(f"\n{field}:")[2].partition("\r")[0])

    def _is_ready(self) -> bool:
        with suppress(ConnectionError):
            return self.info("loading") == "0"
        return False


class RedisHost(Redis):
    """A server in a network namespace of its own, which is unreachable until its cable is in."""

    def __init__(self, stack: ExitStack, address: network.Address) -> None:
        self.host = address.ip
        self.port = 6379
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="fencelock-bench-"))
        self._pid_file = Path(folder, "pid")
        self._command = ["unshare", "--net", "redis-server", "--protected-mode", "no"]
        self._command += ["--dir", folder, "--save", "", "--pidfile", str(self._pid_file)]
        stack.callback(self.kill)
        self.start()
        self.cable = network.Cable(self._process.pid, address)

    def _is_ready(self) -> bool:
        return self._pid_file.exists()


class NoFault:
    """The control, and the steps of a trial that each fault fills in."""

    title = "no fault"
    options: tuple[str, ...] = ()
    loses_canary = False
    has_late_rival = False
    """Whether the rival connects only when the fault has ended."""

    def __init__(self, stack: ExitStack) -> None:
        self.server = Redis(stack, *self.options)

    def prepare(self) -> None:
        """Runs after the clients have connected, and before the grant."""

    def begin(self) -> None:
        """Runs during the work."""

    def end(self) -> None:
        """Runs DOWNTIME_S after `begin`."""


class EmptyRestart(NoFault):
    title = "restart without data"
    loses_canary = True

    def begin(self) -> None:
        self.server.kill()

    def end(self) -> None:
        self.server.start()


class SnapshotRestart(EmptyRestart):
    title = "restart from an older snapshot"

    def prepare(self) -> None:
        self.server.request("SET", "older", "1")
        self.server.request("SAVE")

    def end(self) -> None:
        super().end()
        if not self.server.request("EXISTS", "older"):
            raise TrialError("the server did not load its snapshot")


class FailOver(NoFault):
    title = "fail-over to a replica that lacks the lock"
    loses_canary = True

    def __init__(self, stack: ExitStack) -> None:
        super().__init__(stack)
        self._replica = Redis(stack, "--replicaof", "127.0.0.1", str(self.server.port))

    def prepare(self) -> None:
        self.server.request("SET", "older", "1")
        wait_until("replication", lambda: bool(self._replica.request("EXISTS", "older")))
        # The wrong password keeps the replica from connecting again.
        self._replica.request("CONFIG", "SET", "masterauth", "wrong")
        self._replica.request("CLIENT", "KILL", "TYPE", "master")

    def begin(self) -> None:
        self.server.kill()

    def end(self) -> None:
        self._replica.request("REPLICAOF", "NO", "ONE")
        # The replica takes over the primary's address, as at a hosted server's endpoint.
        self._replica.request("CONFIG", "SET", "port", str(self.server.port))


class Eviction(NoFault):
    title = "eviction under `volatile-lru`"
    options = ("--maxmemory", "8mb", "--maxmemory-policy", "volatile-lru")
    loses_canary = True

    def begin(self) -> None:
        try:
            for _ in range(1000):
                self.server.request("RPUSH", "jobs", *["x" * 1000] * 200)
        except ServerError as error:
            if "OOM" not in str(error):
                raise

    def end(self) -> None:
        self.server.request("DEL", "jobs")
        if self.server.info("evicted_keys") == "0":
            raise TrialError("the server evicted nothing")


class SilentHost(NoFault):
    title = "the host dies in silence, and an empty server gets its address"
    loses_canary = True
    # A rival that knew the old server would see the change, and begin a pause for the holder.
    has_late_rival = True

    def __init__(self, stack: ExitStack) -> None:
        address = network.Address()
        self._old = RedisHost(stack, address)
        self._new = RedisHost(stack, address)
        self._old.cable.plug()
        self.server = self._old

    def begin(self) -> None:
        self._old.cable.unplug()
        self._old.kill()

    def end(self) -> None:
        self._new.cable.plug()
        self.server = self._new


FAULTS = {
    "none": NoFault,
    "restart": EmptyRestart,
    "snapshot": SnapshotRestart,
    "fail-over": FailOver,
    "eviction": Eviction,
    "silent-host": SilentHost,
}


def make_redis_py() -> Contender:
    folder = OUT / "second-holders-redis-py"
    make = [VENV_PYTHON, "-m", "venv", str(folder)]
    pip = [str(folder / "bin/pip"), "--disable-pip-version-check", "install", "--quiet", REDIS_PY]
    command = [str(folder / "bin/python"), str(BENCH / "adapters/holders_py.py"), "redis-py"]
    build = ["sh", "-c", f"{shlex.join(make)} && {shlex.join(pip)}"]
    return Contender("redis-py", "", command, build)


def make_redisson() -> Contender:
    """Uses the libraries of the sets' adapter, which need no build of fencelock."""
    out = OUT / "redisson-sets"
    classes = f"{out}:{out}/dependency/*"
    fetch = ["mvn", "--quiet", "--batch-mode", "--file", str(BENCH / "adapters/redisson-sets")]
    javac = ["javac", "-cp", classes, "-d", str(out), str(BENCH / "adapters/RedissonHolders.java")]
    build = ["sh", "-c", f"{shlex.join(fetch)} && {shlex.join(javac)}"]
    needs = (Tool("javac", ("--version",), (25,)), Tool("mvn"))
    command = ["java", "-cp", classes, "RedissonHolders"]
    return Contender("Redisson", "", command, build, needs=needs)


LIBRARIES = [
    contenders.python("fencelock", "", "holders_py.py", "fencelock"),
    make_redis_py(),
    contenders.node("redlock", "", "holders.mjs"),
    make_redisson(),
]


@dataclass(frozen=True)
class Result:
    """One library's outcome for one fault."""

    version: str
    second_holders: int
    kept_locks: int
    free_lock_times_s: list[float]
    """For each trial, the time from the end of the fault until a free lock was granted."""

    def format_times(self) -> str:
        times = self.free_lock_times_s
        return f"{statistics.median(times):.2f} ({max(times):.2f})"


class Cell:
    """One library's trials of one fault, which run at the same time."""

    def __init__(self, stack: ExitStack, library: Contender, trials: list[NoFault]) -> None:
        self.name = library.name
        self.trials = trials
        servers = [trial.server for trial in trials]
        self.holder = self._start(stack, library, servers)
        self._has_late_rival = trials[0].has_late_rival
        # A late rival first uses another server, so that its times don't include loading its code.
        self.rival = self._start(
            stack, library, [Redis(stack)] if self._has_late_rival else servers
        )

    def start_work(self) -> None:
        self.holder.request("hold")
        self.rival.request("hold" if self._has_late_rival else "poll")

    def granted(self) -> list[bool]:
        return [word == "1" for word in self.rival.request("granted")]

    def inflict(self) -> None:
        """Runs the faults, each for DOWNTIME_S."""
        schedule = sched.scheduler()
        for index in range(len(self.trials)):
            schedule.enter(index * SPREAD_S / len(self.trials), 0, self._begin, (schedule, index))
        schedule.run()

    def _begin(self, schedule: sched.scheduler, index: int) -> None:
        self.trials[index].begin()
        schedule.enter(DOWNTIME_S, 0, self._end, (index,))

    def _end(self, index: int) -> None:
        """Ends a fault, and checks that it has lost what was written after the grant."""
        trial = self.trials[index]
        trial.end()
        self.rival.request(f"join {trial.server.url}" if self._has_late_rival else f"time {index}")
        if bool(trial.server.request("EXISTS", CANARY)) == trial.loses_canary:
            raise TrialError(f"{trial.title}: the key {CANARY} is not as expected")

    def _times(self) -> list[float]:
        return [float(word) for word in self.rival.request("times")]

    def finish(self) -> Result:
        second_holders = sum(self.granted())
        kept_locks = self.holder.request("release").count("1")
        # A rival that has stopped working would also have counted as no second holder.
        wait_until(f"{self.name}'s rivals to get the released lock", lambda: all(self.granted()))
        wait_until(f"{self.name}'s free locks", lambda: len(self._times()) == len(self.trials))
        return Result(self.holder.features["version"], second_holders, kept_locks, self._times())

    def _start(self, stack: ExitStack, library: Contender, servers: list[Redis]) -> AdapterProcess:
        process = AdapterProcess(library.command, next(CORES), LIMIT_S)
        stack.callback(process.stop)
        process.move(pinned.ALLOWED)
        process.request(f"connect {' '.join(server.url for server in servers)}")
        return process


def measure(fault: type[NoFault], libraries: Sequence[Contender], count: int) -> list[Result]:
    with ExitStack() as stack:
        cells = [Cell(stack, it, [fault(stack) for _ in range(count)]) for it in libraries]
        trials = [trial for cell in cells for trial in cell.trials]
        for trial in trials:
            trial.prepare()
        for cell in cells:
            cell.start_work()
        for trial in trials:
            trial.server.request("SET", CANARY, "1", "EX", "3600")
        time.sleep(WORK_BEFORE_FAULT_S)
        for cell in cells:
            if any(cell.granted()):
                raise TrialError(f"{cell.name} had a second holder before the fault")
        for cell in cells:
            cell.inflict()
        time.sleep(WORK_AFTER_FAULT_S)
        return [cell.finish() for cell in cells]


def format_table(
    titles: Sequence[str],
    results: dict[str, list[Result] | None],
    format_cell: Callable[[Result], str],
) -> str:
    """Returns a row for each fault's title. A fault without results says so in each cell."""
    rows = table_header("fault", *titles)
    for fault, found in results.items():
        cells = [NOT_RUN] * len(titles) if found is None else map(format_cell, found)
        rows.append(row(fault, *cells))
    return "\n".join(rows)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [library.name for library in LIBRARIES]
    parser.add_argument("--only", nargs="+", choices=names, default=names)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--trials", type=int, choices=range(1, 21), default=10, metavar="1..20")
    args = parser.parse_args()
    libraries = [library for library in LIBRARIES if library.name in args.only]
    if missing := contenders.find_missing_toolchains(libraries) or contenders.build(libraries):
        sys.exit("\n".join(f"error: {name}: {reason}" for name, reason in missing.items()))
    faults = [fault for name, fault in FAULTS.items() if name in args.faults]
    results: dict[str, list[Result] | None] = {fault.title: None for fault in faults}
    warning = None
    if SilentHost in faults and (obstacle := network.find_obstacle()):
        faults.remove(SilentHost)
        warning = (
            f"error: the silent host is {NOT_RUN}, as it needs root or user namespaces, "
            f"and ip, unshare and nsenter: {obstacle}"
        )
        print(warning, file=sys.stderr)
    if not faults:
        sys.exit(1)
    for fault in faults:
        if fault is SilentHost:
            network.enter()
        results[fault.title] = found = measure(fault, libraries, args.trials)
        kept = [f"{it.name} {r.kept_locks}" for it, r in zip(libraries, found, strict=True)]
        print(f"{fault.title}: locks kept until the release: {', '.join(kept)}", file=sys.stderr)
    with ExitStack() as stack:
        version = Redis(stack).info("redis_version")
    titles = [f"{it.name} {r.version}" for it, r in zip(libraries, found, strict=True)]
    print(f"Trials with a second holder, of {args.trials}, on Redis {version}:\n")
    print(format_table(titles, results, lambda result: str(result.second_holders)))
    print("\nSeconds from the fault's end until a free lock is granted, as median (longest):\n")
    print(format_table(titles, results, Result.format_times))
    sys.exit(warning)


if __name__ == "__main__":
    main()
