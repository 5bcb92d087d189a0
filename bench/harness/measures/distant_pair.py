"""M12: the pair of M1, with a network's delay between the client and the server."""

import random
from collections.abc import Sequence
from contextlib import ExitStack

from harness.contenders import TRIP
from harness.measure import RoundLimits
from harness.measures.pair import TimedPairs, fresh_samples
from harness.participant import Participant
from harness.proxy import Proxy
from harness.server import Server

ROUND_TRIP_MS = 0.5
PAIRS = 100


class DistantPair(TimedPairs):
    key = "m12"
    name = f"a pair at a round trip of {ROUND_TRIP_MS} ms"
    operation = "fresh"
    minutes = 0.7
    baseline = TRIP

    def __init__(self, server: Server, proxy_core: int) -> None:
        super().__init__(PAIRS)
        self._server = server
        self._proxy_core = proxy_core

    def is_eligible(self, participant: Participant) -> bool:
        return participant.contender.backend == "redis" and super().is_eligible(participant)

    def run(
        self,
        participants: Sequence[Participant],
        rounds: RoundLimits,
        seconds: float,
        rng: random.Random,
    ) -> None:
        # Adapters that serve only M1 are left out, as each would need a second warm-up.
        chosen = [p.contender for p in participants if self.is_eligible(p) and p.supports("pair")]
        with ExitStack() as stack:
            proxy = Proxy(self._server, self._proxy_core)
            stack.callback(proxy.stop)
            # An adapter keeps one client, so the proxy's address needs new processes.
            distant = [Participant(c, [*c.command, proxy.url], self.core, []) for c in chosen]
            for participant in distant:
                stack.callback(participant.shrink, 0)
            # A warm-up has thousands of round trips, so it comes before the delay.
            self.prepare(distant)
            proxy.set_round_trip(ROUND_TRIP_MS)
            super().run(distant, rounds, seconds, rng)

    def turn(self, participant: Participant) -> list[int]:
        self.refill_caches(participant)
        return fresh_samples(participant, self._pairs)
