"""The cases in which each Lua script is timed: the calls that set one up, and the timed calls."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from harness import scripts
from harness.connection import Connection, Word

# Longer than a batch takes, even on a busy machine.
TTL_MS = 600_000
WINDOW_MS = "30000"
NAMES = ("acquire", "release", "poll", "extend", "cancel", "inspect")
# An empty script. With acquire's eight arguments, it shows the fixed cost of a script call.
EMPTY_SCRIPT = b"return 1"

Call = tuple[str, str, tuple[str, ...]]
"""A script, a lock, and the arguments."""


def lock(number: int) -> str:
    return f"bench:invoice:{number:08}"


def client(number: int) -> str:
    return f"bench-client-{number:09}"


def token(number: int) -> str:
    return f"fl1-bench-token-{number:010}-"[:26]


def channel(number: int) -> str:
    return f"fl:c:{client(number)}"


HOLDER = 9_999_999_999


def acquire(
    name: str,
    owner_id: int,
    client_id: int,
    wait: bool = False,
    mode: str = "P",
    ttl_ms: int = TTL_MS,
) -> Call:
    place = f"{client(client_id)} {mode} {WINDOW_MS} 0" if wait else ""
    return "acquire", name, (token(owner_id), str(ttl_ms), place)


def release(name: str, owner_id: int) -> Call:
    return "release", name, (token(owner_id),)


def poll(name: str, client_id: int, waiters: Sequence[int]) -> Call:
    each = [word for owner_id in waiters for word in (token(owner_id), str(TTL_MS))]
    return "poll", name, (client(client_id), WINDOW_MS, *each)


class Scripts:
    """Loads the scripts into a server, and builds the commands that call them."""

    def __init__(self, wire: Connection) -> None:
        self._hashes = {
            name: wire.request("SCRIPT", "LOAD", scripts.source(name)) for name in NAMES
        }
        self._hashes["nothing"] = wire.request("SCRIPT", "LOAD", EMPTY_SCRIPT)

    def command(self, call: Call) -> list[Word]:
        script, name, arguments = call
        keys = [name, *(f"{{{name}}}:fl:{side}" for side in "fqw")]
        if script == "extend":
            del keys[2:]
        elif script in ("acquire", "release", "nothing"):
            keys.append(scripts.WATERMARK)
        return ["EVALSHA", self._hashes[script], str(len(keys)), *keys, *arguments]


@dataclass(frozen=True)
class Case:
    name: str
    before: Callable[[int], list[Call]]
    timed: Callable[[int], list[Call]]
    is_expected: Callable[[object], bool]


def _held(count: int) -> list[Call]:
    return [acquire(lock(n), HOLDER, 0) for n in range(count)]


def _previously_held(count: int) -> list[Call]:
    """Returns calls that acquire and release each lock, since most locks have been held before."""
    return [call for n in range(count) for call in (acquire(lock(n), n, n), release(lock(n), n))]


def _held_with_one_waiter(count: int) -> list[Call]:
    """Returns calls after which each lock is held, and has one waiter."""
    return _held(count) + [acquire(lock(n), n, n, wait=True) for n in range(count)]


def _held_with_queue(length: int) -> list[Call]:
    """Returns calls after which the first lock is held, and has `length` waiters."""
    return [*_held(1), *(acquire(lock(0), n, n, wait=True) for n in range(length))]


def _hundred_waiters_of_one_client(_count: int) -> list[Call]:
    return [*_held(1), *(acquire(lock(0), n, 0, wait=True) for n in range(100))]


def _starts_with(word: str) -> Callable[[object], bool]:
    return lambda answer: isinstance(answer, list) and answer[0] == word


def _equals(number: int) -> Callable[[object], bool]:
    return lambda answer: answer == number


def _all_queued(states: int) -> Callable[[object], bool]:
    def check(answer: object) -> bool:
        return (
            isinstance(answer, list)
            and len(answer) == states + 2
            and all(state[0] == "queued" for state in answer[2:])
        )

    return check


FREE, BUSY, FREED, HANDED_OVER, EXTEND = (
    "acquire, free", "acquire, taken", "release, nobody waits", "release, handed on", "extend",
)  # fmt: skip
JOIN, JOIN_LONG_QUEUE, POLL, POLL_LONG_QUEUE, POLL_MANY = (
    "acquire, first in the queue", "acquire, behind 99 or more", "poll, the only waiter",
    "poll, in a queue of 200", "poll for 100 waiters",
)  # fmt: skip
CANCEL, INSPECT, FIXED = "cancel, from the queue", "inspect", "any script with 8 strings"

CASES = [
    Case(
        FIXED,
        lambda count: [],
        lambda count: [("nothing", call[1], call[2]) for call in _held(count)],
        _equals(1),
    ),
    Case(FREE, _previously_held, _held, lambda answer: isinstance(answer, str)),
    Case(
        BUSY,
        _held,
        lambda count: [acquire(lock(n), n, n) for n in range(count)],
        _starts_with("busy"),
    ),
    Case(JOIN, _held, lambda count: _held_with_one_waiter(count)[count:], _starts_with("queued")),
    Case(
        JOIN_LONG_QUEUE,
        lambda count: _held_with_queue(99),
        lambda count: [acquire(lock(0), 99 + n, n, wait=True) for n in range(count)],
        _starts_with("queued"),
    ),
    Case(FREED, _held, lambda count: [release(lock(n), HOLDER) for n in range(count)], _equals(1)),
    Case(
        HANDED_OVER,
        _held_with_one_waiter,
        lambda count: [release(lock(n), HOLDER) for n in range(count)],
        _equals(2),
    ),
    Case(
        POLL,
        _held_with_one_waiter,
        lambda count: [poll(lock(n), n, [n]) for n in range(count)],
        _all_queued(1),
    ),
    Case(
        POLL_LONG_QUEUE,
        lambda count: _held_with_queue(200),
        lambda count: [poll(lock(0), n % 200, [n % 200]) for n in range(count)],
        _all_queued(1),
    ),
    Case(
        POLL_MANY,
        _hundred_waiters_of_one_client,
        lambda count: [poll(lock(0), 0, range(100)) for _ in range(count)],
        _all_queued(100),
    ),
    Case(
        EXTEND,
        _held,
        lambda count: [("extend", lock(n), (token(HOLDER), str(TTL_MS))) for n in range(count)],
        _equals(1),
    ),
    Case(
        CANCEL,
        _held_with_one_waiter,
        lambda count: [("cancel", lock(n), (token(n),)) for n in range(count)],
        _equals(1),
    ),
    Case(
        INSPECT,
        _held,
        lambda count: [("inspect", lock(n), ()) for n in range(count)],
        lambda answer: isinstance(answer, list) and len(answer) == 7,
    ),
]
