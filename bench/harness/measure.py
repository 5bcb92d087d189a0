"""The base class of all measures, which runs rounds of short turns within a time budget."""

import random
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, ClassVar, NamedTuple

from harness.adapter_process import ContenderError
from harness.participant import Participant
from harness.warming import warm_up

# Everything that a run found: the content of results.json.
Results = dict[str, Any]
# A single caller leaves the cores idle between its requests, so several contenders warm up at once.
SINGLE_CALLER_OPERATIONS, CONCURRENT_WARM_UPS = ("fresh", "scope"), 3


class RoundLimits(NamedTuple):
    minimum: int
    """Run even if they exceed the time budget."""
    maximum: int


class Measure[Turn](ABC):
    """One benchmark. It keeps each turn's result, so that ratios compare turns of one round."""

    key: ClassVar[str]
    """The name on the command line, such as ``m1``."""
    name: ClassVar[str]
    method: ClassVar[str] = ""
    """A sentence that is saved and published with the figures. A new one makes old figures void."""
    operation: ClassVar[str]
    """The request that an adapter must support to take part."""
    minutes: ClassVar[float]
    """The measure's weight when the run's time is divided."""
    min_rounds: ClassVar[int] = 5
    """Run even if they exceed the time budget, unless the command line asks for fewer."""
    shares_server_core: ClassVar[bool] = False
    """Whether the clients run on the server's core instead of their own."""
    processes: ClassVar[int] = 1
    """How many of a contender's processes are timed. 0 if each turn starts its own."""

    def __init__(self) -> None:
        self.turns: dict[str, list[Turn]] = {}
        self.failed: dict[str, str] = {}
        self.core = 0
        """The core that the clients run on."""

    @abstractmethod
    def turn(self, participant: Participant) -> Turn: ...

    @abstractmethod
    def figures(self) -> dict[str, dict[str, Any]]:
        """Returns the figures by contender."""

    @classmethod
    @abstractmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        """Returns the Markdown lines of the measure's section, from saved results alone."""

    def is_eligible(self, participant: Participant) -> bool:
        return participant.supports(self.operation) and participant.contender.only in {
            None,
            self.key,
        }

    def run(
        self,
        participants: Sequence[Participant],
        rounds: RoundLimits,
        seconds: float,
        rng: random.Random,
    ) -> None:
        """Gives each contender a short turn per round, shuffled so that noise affects all alike.

        Starts no new round after `seconds`, once the minimum number of rounds has run. The warm-up
        counts towards that time.
        """
        order = [participant for participant in participants if self.is_eligible(participant)]
        end = time.monotonic() + seconds
        self.prepare(order)
        minimum = min(rounds.minimum, self.min_rounds)
        for number in range(rounds.maximum):
            if number >= minimum and time.monotonic() >= end:
                break
            rng.shuffle(order)
            for participant in order:
                if participant.name not in self.failed:
                    self._take_turn(participant)

    def prepare(self, participants: Sequence[Participant]) -> None:
        """Starts the processes that are timed, and warms them up."""
        for participant in participants:
            try:
                participant.grow(self.processes)
            except ContenderError as failure:
                self.failed[participant.name] = str(failure)
        started = [p for p in participants if p.name not in self.failed]
        at_once = CONCURRENT_WARM_UPS if self.operation in SINGLE_CALLER_OPERATIONS else 1
        # No process may be started while these threads run: see pinned.start.
        with ThreadPoolExecutor(at_once) as pool:
            list(pool.map(self._warm_up, started))
        for participant in started:
            if participant.name in self.failed:
                participant.restart()

    def _warm_up(self, participant: Participant) -> None:
        try:
            warm_up(participant, self.operation, children=participant.children[: self.processes])
        except ContenderError as failure:
            self.failed[participant.name] = f"in the warm-up: {failure}"

    def _take_turn(self, participant: Participant) -> None:
        try:
            self.turns.setdefault(participant.name, []).append(self.turn(participant))
        except ContenderError as failure:
            self.failed[participant.name] = str(failure)
            # A ratio needs all rounds.
            del self.turns[participant.name]
            participant.restart()
