"""The rows of bench/features.py. Each adapter has an operation of the same name."""

from dataclasses import dataclass
from typing import Literal

STORES = {
    "redis": "Redis",
    "postgres": "PostgreSQL",
    "zookeeper": "ZooKeeper",
    "kubernetes": "Kubernetes",
    "file": "a file",
}
LANGUAGES = {"python": "Python", "node": "Node", "c": "C"}
CALLERS = "callers"


@dataclass(frozen=True)
class Feature:
    name: str
    description: str
    unit: str = CALLERS
    """What the size counts. Callers run the operation at the same time."""
    sizes: tuple[int, int] = (1, 100)
    lacking: tuple[str, ...] = ()
    """The stores and languages without this feature. Any other refusal is a failure."""
    stage: Literal["listing", "main", "transaction"] = "main"
    """Stages run in alphabetical order, each in new processes. A listing's time depends on the
    names that other features leave, and SQLAlchemy's import adds hooks to every pair."""


def _all_stores_but(*stores: str) -> tuple[str, ...]:
    return tuple(store for store in STORES if store not in stores)


K8S, ZK = ("kubernetes",), ("zookeeper",)
SET, MANY = (2, 200), (10, 1000)

FEATURES = [
    Feature("pair", "acquire and release"),
    Feature("new_name", "a pair on a new name"),
    Feature("unconfirmed", "a pair with `confirm_release` off"),
    Feature("long_ttl", "a pair with a TTL of a minute"),
    Feature("linger", "a pair with `linger`, all on one lock", lacking=("postgres", *ZK, *K8S)),
    Feature("try_taken", "a try on a taken lock"),
    Feature("hand_off", "from a release to the last waiter's acquire", "waiters"),
    Feature("hand_off_readers", "the same for readers behind a writer", "waiters", lacking=K8S),
    Feature("reader", "a reader's pair", "other readers", (1, 200), K8S),
    Feature("slot", "a slot's pair", "other slots", (1, 200), K8S),
    Feature("set", "a set's pair", "locks", SET),
    Feature("set_of_readers", "the same of read locks", "locks", SET, K8S),
    Feature("set_of_slots", "the same of semaphores", "locks", SET, K8S),
    Feature("set_taken", "a try on a set whose last lock is taken", "locks", SET),
    Feature("multi_semaphore", "a pair of `MultiSemaphore`", "permits", (2, 100), ("python", "c")),
    Feature("extend", "`renew()`"),
    Feature("renewal", "the client's CPU time in 1 s, at a TTL of 3 s", "leases", MANY),
    Feature("once", "a job for a new tick", lacking=ZK),
    Feature("once_done", "a call for a finished tick", lacking=ZK),
    Feature("every", "a new periodic job", lacking=ZK),
    Feature("every_not_due", "a call before the job is due", lacking=ZK),
    Feature("campaign", "become the leader, and resign"),
    Feature("leader", "look the leader up"),
    Feature("watch", "a new watch's first report"),
    Feature("detach", "acquire, detach, adopt and release", lacking=ZK),
    Feature("inspect", "inspect a held lock"),
    Feature("inspect_readers", "inspect a read lock", "readers", (1, 200), K8S),
    Feature("list", "list all held locks", "locks", MANY, stage="listing"),
    Feature("list_released", "list one held lock", "released names", MANY, stage="listing"),
    Feature("force_release", "acquire, release by force, and end the lost lease"),
    Feature("fenced", "a fenced write in Redis", "commands", lacking=_all_stores_but("redis")),
    Feature(
        "fenced_set",
        "`fenced` with one command, or `fencelock.check`, for a set",
        "locks",
        SET,
        _all_stores_but("redis", "postgres"),
    ),
    Feature("fenced_file", "open and replace a `FencedFile`", "kB", (1, 1000)),
    Feature(
        "transaction",
        "an SQLAlchemy transaction on SQLite in memory that keeps its locks",
        "locks",
        lacking=("node", "c"),
        stage="transaction",
    ),
    Feature("connect", "connect, a pair, and close", sizes=(1, 10)),
    Feature("close", "close a client that holds locks", "leases", (1, 200)),
]
