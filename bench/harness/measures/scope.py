"""M10: a scope that does not wait for its release, uncontended, by one process."""

from __future__ import annotations

from harness.contenders import FLOOR
from harness.entrant import Entrant
from harness.measures.pair import Pair, samples


class Scope(Pair):
    key = "m10"
    name = "a scope that does not wait for its release"
    operation = "scope"
    minutes = 0.5

    def takes(self, entrant: Entrant) -> bool:
        return entrant.name == FLOOR or super().takes(entrant)

    def turn(self, entrant: Entrant) -> list[int]:
        return samples(entrant, "pair" if entrant.name == FLOOR else "scope", self._pairs)


class ScopeApart(Scope):
    """M11: the server has a core of its own, and releases the lock while the client goes on."""

    key = "m11"
    name = "such a scope, with a server on another core"
    beside_server = False
