"""M10: a scope that does not wait for its release, uncontended, by one process."""

from harness.contenders import FLOOR
from harness.measures.pair import TimedPairs, samples
from harness.participant import Participant


class Scope(TimedPairs):
    key = "m10"
    name = "a scope that does not wait for its release"
    operation = "scope"
    minutes = 0.5

    def is_eligible(self, participant: Participant) -> bool:
        return participant.name == FLOOR or super().is_eligible(participant)

    def turn(self, participant: Participant) -> list[int]:
        return samples(participant, "pair" if participant.name == FLOOR else "scope", self._pairs)


class ScopeOnOtherCore(Scope):
    """M11: the server has a core of its own, and releases the lock while the client goes on."""

    key = "m11"
    name = "a scope that does not wait for its release, with the server on another core"
    shares_server_core = False
