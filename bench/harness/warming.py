"""Runs the code that a measure will time, until a contender's JIT compiler has optimised it.

The warm-up consists of ordinary requests, so it is the same for every library of a language.
"""

import time
from collections.abc import Callable, Sequence

from harness import pinned
from harness.adapter_process import AdapterProcess
from harness.participant import Participant, new_prefix

# Generous, because several processes warm up at once on cores that may be busy.
LIMIT_S = 300.0
TASKS, WAITERS, HOLD_US = 1000, 200, 50
# Waits are repeated for a time, as a library that polls would take hours for a fixed number.
WAITING_S_PER_PROCESS, MIN_WAITING_S = 0.5, 2.0
LEASES, TTL_MS, KEEP_MS = 1000, 1500, 3000

# The requests that warm up the code of each operation.
STEPS = {
    "fresh": ("fresh",),
    "pair": ("pair",),
    "cycle": ("pair",),
    "scope": ("scope",),
    "flight": ("flight",),
    "handoff": ("pair", "loop"),
    "loop": ("pair", "loop"),
    "crowd": ("pair", "crowd"),
    "keep": ("pair", "keep"),
}


def warm_up(
    participant: Participant, *operations: str, children: Sequence[AdapterProcess] | None = None
) -> None:
    """Warms up `children`, or all processes, for these operations. No step is repeated."""
    pairs = participant.contender.warm_pairs
    children = participant.children if children is None else children
    wanted = dict.fromkeys(step for operation in operations for step in STEPS[operation])
    steps = [
        step
        for step in wanted
        if participant.supports(step) and any(step not in child.warm_steps for child in children)
    ]
    if not pairs or not steps:
        return
    # Nothing is measured meanwhile, so the compiler's threads may use the other cores.
    for child in children:
        child.move(pinned.ALLOWED)
    for step in steps:
        cold = [child for child in children if step not in child.warm_steps]
        _run_step(step, children if step == "loop" else cold, pairs)
        for child in cold:
            child.warm_steps.add(step)
    time.sleep(int(participant.first.features.get("settle_ms", 0)) / 1000)
    for child in children:
        child.move({participant.core})


def _run_step(step: str, children: Sequence[AdapterProcess], pairs: int) -> None:
    waiting_s = max(MIN_WAITING_S, WAITING_S_PER_PROCESS * len(children))
    until = time.monotonic_ns() + round(waiting_s * 1e9)
    if step == "loop":
        shared_lock = new_prefix()
        _request_all(children, lambda: f"loop {shared_lock} {until} {HOLD_US}")
    elif step == "crowd":
        while time.monotonic_ns() < until:
            _request_all(children, lambda: f"crowd {new_prefix()} {WAITERS}", "waiting")
    elif step == "keep":
        keep = f"{LEASES} {TTL_MS} {KEEP_MS}"
        _request_all(children, lambda: f"keep {new_prefix()} {keep}", "keeping")
    elif step == "flight":
        _request_all(children, lambda: f"flight {new_prefix()} {TASKS} {max(1, pairs // TASKS)}")
    else:
        _request_all(children, lambda: f"{step} {new_prefix()} {pairs}")


def _request_all(
    children: Sequence[AdapterProcess], make_request: Callable[[], str], *early_replies: str
) -> None:
    for child in children:
        child.send(make_request())
    for reply in (*early_replies, "ok"):
        for child in children:
            child.read_reply(reply, limit_s=LIMIT_S)
