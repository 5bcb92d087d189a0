"""Eight processes increment one counter in a file under one lock, and one of them is killed.

The lock is in a file (the embedded store), or on the server at FENCELOCK_URL. Exit status 1 means
that a guarantee was violated.
"""

import contextlib
import os
import secrets
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import fencelock
from demo_verdict import Hold, Process, Run, Step, percentile

ROOT = Path(__file__).resolve().parent.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
ROUNDS = 50
# The TTL that the workers request.
TTL_S = 1.0
# ZooKeeper's shortest session is two ticks (2 s each by default), and it looks for expired sessions
# once per tick.
ZOOKEEPER_TTL_S = 6.0
LANGUAGES = ("Python", "Rust") * 4
# The index of the process that is killed, and the round in which it stalls for that.
VICTIM, STALL = 2, 10
TIMEOUT_S = 60.0


class Worker(Process):
    """A worker process, and a thread that parses its output."""

    def __init__(self, number: int, url: str, lock: str, counter: Path) -> None:
        language = LANGUAGES[number]
        program = {
            "Python": [sys.executable, str(ROOT / "demo/demo_worker.py")],
            "Rust": [str(TARGET / "debug/demo_worker"), url],
        }[language]
        stall = [str(STALL)] if number == VICTIM else []
        self.child = subprocess.Popen(
            [*program, lock, str(counter), str(ROUNDS), *stall],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | {"FENCELOCK_URL": url},
        )
        super().__init__(f"{language} {number + 1}", language, self.child.pid)
        self.ready = threading.Event()
        self.stalled = threading.Event()
        self._stall = STALL if number == VICTIM else None
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def start(self) -> None:
        assert self.child.stdin
        with contextlib.suppress(BrokenPipeError):
            self.child.stdin.write("go\n")
            self.child.stdin.flush()

    def kill(self) -> None:
        self.killed_at = time.clock_gettime_ns(time.CLOCK_MONOTONIC)  # The workers' clock.
        self.child.kill()

    def finish(self, deadline: float) -> None:
        try:
            self.status = self.child.wait(max(0.0, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            self.child.kill()
            self.child.wait()
        self._reader.join()

    def _read(self) -> None:
        assert self.child.stdout
        for line in self.child.stdout:
            what, *numbers = line.split()
            match what, [int(number) for number in numbers]:
                case "ready", []:
                    self.ready.set()
                case "got", [requested_at, acquired_at, fence]:
                    self.holds.append(Hold(requested_at, acquired_at, fence))
                    if len(self.holds) == self._stall:
                        self.stalled.set()
                case "done", [released_at, number]:
                    self.holds[-1].released_at, self.holds[-1].number = released_at, number
        # The process has ended, so wake any thread that still waits for it.
        self.ready.set()
        self.stalled.set()


def ttl_s(url: str) -> float:
    return ZOOKEEPER_TTL_S if url.startswith("zookeeper") else TTL_S


def run(url: str, folder: Path) -> Run:
    counter = folder / "counter"
    counter.write_text("0\n")
    lock = f"fencelock-demo-{secrets.token_hex(4)}"
    deadline = time.monotonic() + TIMEOUT_S
    workers: list[Worker] = []
    try:
        for number in range(len(LANGUAGES)):
            workers.append(Worker(number, url, lock, counter))
        for worker in workers:
            worker.ready.wait(TIMEOUT_S)
        for worker in workers:
            worker.start()
        victim = workers[VICTIM]
        if victim.stalled.wait(TIMEOUT_S) and len(victim.holds) == STALL:
            victim.kill()
            print(f"  kill -9 {victim.pid} ({victim.label}), which holds the lock\n", flush=True)
        for worker in workers:
            worker.finish(deadline)
    finally:
        for worker in workers:
            worker.child.kill()
            worker.child.wait()
    return Run([*workers], ROUNDS, ttl_s(url), int(counter.read_text()))


def show_processes(run: Run) -> None:
    print(f"  {'process':<10} {'pid':>8} {'increments':>10}  {'first fence':<17} last fence")
    for process in run.processes:
        made = sum(h.number is not None for h in process.holds)
        fences = [h.fence for h in process.holds] or [0]
        note = "  killed while it held this one" if process.killed_at else ""
        row = f"{process.label:<10} {process.pid:>8} {made:>10}  {fences[0]:<17} {fences[-1]}{note}"
        print(f"  {row}")


def show_around_the_kill(run: Run) -> None:
    at = next((i for i, step in enumerate(run.steps) if step.hold.released_at is None), None)
    if at is None:
        return
    start = run.steps[at].hold.acquired_at
    print("\n  who held, around the kill:")
    print(f"  {'time':>11}  {'process':<10} {'fence':<17} counter")

    def row(step: Step) -> str:
        when = f"{(step.hold.acquired_at - start) / 1e6:+.1f} ms"
        wrote = "killed" if step.hold.number is None else str(step.hold.number)
        return f"{when:>11}  {step.process.label:<10} {step.hold.fence:<17} {wrote}"

    for step in run.steps[max(0, at - 4) : at + 5]:
        print(f"  {row(step)}")


def show_times(run: Run) -> None:
    times, recovery = run.handoffs_ms(), run.recovery_s()
    p50, p99 = percentile(times, 50), percentile(times, 99)
    print(f"\n  hand-off, release to next holder: p50 {p50:.2f} ms, p99 {p99:.2f} ms", end="")
    print(f" ({len(times)} hand-offs)")
    if recovery is not None:
        print(f"  recovery, kill to next holder: {recovery:.3f} s (lease {run.ttl_s:g} s)")
    print("  these times are of an unoptimised build; pip and npm install an optimised one\n")


def verdict(run: Run) -> int:
    kept = True
    for good, what in run.checks():
        kept = kept and good
        print(f"  {'ok    ' if good else 'BROKEN'}  {what}")
    return 0 if kept else 1


def main() -> int:
    given = os.environ.get("FENCELOCK_URL")  # An empty value counts as unset.
    with tempfile.TemporaryDirectory(prefix="fencelock-demo-") as name:
        folder = Path(name)
        url = given or f"file:{folder}/locks.db"
        try:
            with fencelock.connect(url) as client:
                print(f"\n  locks in: {client.server}{'' if given else ', without a server'}")
        except fencelock.FencelockError as error:
            raise SystemExit(f"error: {error}") from None
        lease = f"lease {ttl_s(url):g} s"
        print(f"  {len(LANGUAGES)} processes, {ROUNDS} increments each, {lease}", flush=True)
        result = run(url, folder)
    show_processes(result)
    show_around_the_kill(result)
    show_times(result)
    return verdict(result)


if __name__ == "__main__":
    sys.exit(main())
