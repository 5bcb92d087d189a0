"""A contender's running processes."""

import itertools
import time
from collections.abc import Iterable
from dataclasses import dataclass

from harness.adapter_process import AdapterProcess, ContenderError
from harness.contenders import OUT, Contender

FILES = OUT / "files"

_prefix_numbers = itertools.count(1)


def new_prefix() -> str:
    """Returns a prefix for names that no contender has locked in this run."""
    return f"order-{next(_prefix_numbers)}"


@dataclass
class Participant:
    """A started contender: one or two processes for the whole run, and more for some measures."""

    contender: Contender
    command: list[str]
    core: int
    children: list[AdapterProcess]
    dropout_reason: str | None = None
    """Why the contender dropped out of the run."""

    @property
    def name(self) -> str:
        return self.contender.name

    @property
    def lock(self) -> str:
        return f"bench:{self.name}"

    @property
    def first(self) -> AdapterProcess:
        return self.children[0]

    @property
    def second(self) -> AdapterProcess:
        return self.children[1]

    def supports(self, operation: str) -> bool:
        return bool(self.children) and operation in self.first.features["ops"].split(",")

    def start(self, limit_s: float = 60.0) -> AdapterProcess:
        """Starts an extra process, which the caller has to stop."""
        return AdapterProcess(self.command, self.core, limit_s)

    def pin_to(self, core: int) -> None:
        """Pins the current and future processes to `core`."""
        self.core = core
        for child in self.children:
            child.move({core})

    def grow(self, processes: int) -> None:
        while len(self.children) < processes:
            self.children.append(self.start())

    def start_processes(self) -> None:
        """Starts a process, and a second one if a measure will hand the lock to it."""
        self.children.append(self.start())
        if self.contender.only is None and (self.supports("handoff") or self.supports("crowd")):
            self.children.append(self.start())

    def shrink(self, processes: int) -> None:
        while len(self.children) > processes:
            self.children.pop().stop()

    def restart(self) -> None:
        """Replaces the processes, whose state is unknown after a failure."""
        self.shrink(0)
        try:
            self.start_processes()
        except ContenderError as failure:
            self.shrink(0)
            self.dropout_reason = str(failure)


def start_participant(contender: Contender, url: str, core: int) -> Participant:
    # File-based contenders lock on the disk that holds the project.
    FILES.mkdir(exist_ok=True)
    command = [*contender.command, f"file:{FILES}/locks.db" if contender.backend == "file" else url]
    participant = Participant(contender, command, core, [])
    try:
        participant.start_processes()
    except ContenderError:
        participant.shrink(0)
        raise
    return participant


def time_hand_offs(participant: Participant, pauses_s: Iterable[float]) -> list[int]:
    """Returns the ns from each release to the return of acquire in the other process.

    Each pause lasts from the beginning of a wait to the release.
    """
    took = []
    lock, holder, waiter = participant.lock, participant.first, participant.second
    holder.request(f"hold {lock}")
    for pause_s in pauses_s:
        took.append(time_hand_off(lock, holder, waiter, pause_s))
        holder, waiter = waiter, holder
    holder.request(f"free {lock}")
    return took


def time_hand_off(lock: str, holder: AdapterProcess, waiter: AdapterProcess, pause_s: float) -> int:
    """Returns the ns from the release in one process to the return of acquire in the other."""
    waiter.send(f"wait {lock}")
    waiter.read_reply("waiting")
    time.sleep(pause_s)
    released = int(holder.request(f"free {lock}")[0])
    acquired = int(waiter.read_reply()[0])
    if acquired < released:
        raise ContenderError("acquire returned before the holder began to release")
    return acquired - released
