"""Runs the same random steps on redis-py's lock and on the drop-in, and compares the outcomes.

Each side has a key of its own on one real Redis. The steps leave out only the differences that
the docstring of `fencelock.redis.Lock` lists.
"""

import asyncio
import functools
import inspect
import random
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Any

import pytest
import redis
import redis.asyncio

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, LONG, eventually, waiters

SEQUENCES = 150 if LONG else 4
STEPS = 40

# Each TTL is a multiple of 100 s, which outlasts any sequence, and a key expires only by a step.
# So no result depends on the speed of the machine.
TIMEOUTS = [None, 100, 100, 300, 90_000, 10**9]
EXTENSIONS = [100, 200, 90_000]
TOKENS = [None, None, None, "job-1", "größe", b"\xff\x00 a", 17, ""]


@dataclass
class Side:
    """One library's key and lock objects."""

    raw: Any
    key: str
    locks: list[Any]
    rival: fencelock.Lock
    is_queued: bool

    def holder(self) -> object:
        """Returns the key's value, or for a random token, which lock objects have it."""
        value = self.raw.get(self.key)
        is_random = value is not None and len(value) > 20
        return [lock.local.token == value for lock in self.locks] if is_random else value

    def pass_token(self, giver: int, taker: int) -> None:
        self.locks[taker].local.token = self.locks[giver].local.token

    def attempt_by_fencelock(self) -> bool:
        lease = self.rival.try_acquire()
        if lease is not None:
            lease.release()
        return lease is not None

    async def wait_for_deletion(self, index: int, token: object) -> object:
        """Waits for a taken lock, whose key another program deletes."""

        def delete() -> None:
            if self.is_queued:
                eventually(lambda: waiters(self.raw, self.key), "the waiter")
            self.raw.delete(self.key)

        self.raw.set(self.key, "other", nx=True)
        deletion = asyncio.get_running_loop().run_in_executor(None, delete)
        result = await awaited(self.locks[index].acquire(blocking_timeout=HANG_LIMIT, token=token))
        await deletion
        return result


Step = Callable[[Side], object]


def choose_step(rng: random.Random, shortens: bool) -> tuple[str, Step]:
    """Returns a random step, and its description."""
    one, other, token = rng.randrange(3), rng.randrange(3), rng.choice(TOKENS)
    replaces = rng.random() < 0.5
    extension = rng.choice([*EXTENSIONS, 0, -100] if shortens else EXTENSIONS)

    def call(method: str, *args: object, **options: object) -> tuple[str, Step]:
        text = f"locks[{one}].{method}(*{args}, **{options})"
        return text, lambda side: getattr(side.locks[one], method)(*args, **options)

    def outside(command: str, *args: object) -> tuple[str, Step]:
        return f"{command} {args}", lambda side: side.raw.execute_command(command, side.key, *args)

    steps: list[tuple[float, tuple[str, Step]]] = [
        (8, call("acquire", blocking=False, token=token)),
        (1, call("acquire", blocking_timeout=0.01, token=token)),
        (3, call("release")),
        (1, call("do_release", "job-1")),
        (8, call("extend", extension, replace_ttl=replaces)),
        (3, call("reacquire")),
        (2, call("owned")),
        (1, call("locked")),
        (4, (f"the token of {one} goes to {other}", lambda side: side.pass_token(one, other))),
        (3, ("an attempt by fencelock", Side.attempt_by_fencelock)),
        (0.3, (f"{one} waits with {token!r}", lambda side: side.wait_for_deletion(one, token))),
        (1.5, outside("DEL")),
        (2, outside("PEXPIREAT", 1)),
        (1, outside("PERSIST")),
        (1, outside("EXPIRE", 500_000)),
        (0.5, outside("SET", "job-1", "EX", 200)),
    ]
    return rng.choices([step for _, step in steps], [weight for weight, _ in steps])[0]


async def awaited(result: object) -> object:
    return await result if inspect.isawaitable(result) else result


async def outcome(step: Step, side: Side) -> object:
    try:
        return await awaited(step(side))
    except redis.RedisError as error:
        return type(error)


async def compare(old: Side, new: Side, rng: random.Random, shortens: bool) -> None:
    history, slack_ms = [f"timeouts {[lock.timeout for lock in old.locks]}"], 0.0
    for _ in range(STEPS):
        text, step = choose_step(rng, shortens)
        history.append(text)
        story, begun = "\n".join(history), time.monotonic()
        assert await outcome(step, new) == await outcome(step, old), story
        # The two expiries were set at different moments of a step.
        slack_ms = max(slack_ms, (time.monotonic() - begun) * 1000) + 2
        new_ms, old_ms = old.raw.pipeline().pttl(new.key).pttl(old.key).execute()
        assert new_ms == pytest.approx(old_ms, abs=slack_ms if old_ms > 0 else 0), story
        assert new.holder() == old.holder(), story


@pytest.mark.parametrize("has_client", [False, True], ids=["shared client", "own client"])
@pytest.mark.parametrize("is_async", [False, True], ids=["blocking", "asyncio"])
def test_the_drop_in_behaves_as_redis_py(
    is_async: bool, has_client: bool, seed: int, raw: Any, url: str, client: fencelock.Client
) -> None:
    # The drop-in follows redis-py 8.2, where no extension ends a lock.
    shortens = redis.VERSION >= (8, 2)

    async def main() -> None:
        async with AsyncExitStack() as stack:
            theirs = raw
            own: Any = client
            ours: Any = fencelock.redis.Lock
            if is_async:
                theirs = await stack.enter_async_context(redis.asyncio.Redis.from_url(url))
                own = await stack.enter_async_context(fencelock.aio.connect())
                ours = fencelock.redis.asyncio.Lock
            kinds = {
                "old": None,
                "new": functools.partial(ours, client=own if has_client else None),
            }
            for number in range(SEQUENCES):
                rng = random.Random(f"{seed} {is_async} {has_client} {number}")
                timeouts, sides = rng.choices(TIMEOUTS, k=3), []
                for name, kind in kinds.items():
                    key = f"differential-{is_async}-{has_client}-{number}-{name}"
                    locks = [theirs.lock(key, one, 0.005, lock_class=kind) for one in timeouts]
                    sides.append(Side(raw, key, locks, client.lock(key), kind is not None))
                await compare(sides[0], sides[1], rng, shortens)

    asyncio.run(main())
