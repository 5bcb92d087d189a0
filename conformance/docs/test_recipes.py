"""The recipes of the manual, in Python and Node: with rivals, a kill, a loss and an outage.

The test plays the part of each callback, such as the OAuth provider, and so orders all events.
"""

import json
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path

import pytest
from pages import ROOT, marked
from private_server import TARGET
from programs import HANG_LIMIT, build, write_files
from recipe_stage import SHORT_TTL, Event, Stage, Worker, first_to_report, wait_until

CLAIMED = {
    f"recipes/{name}.py"
    for name in ["clients", "cache", "oauth", "idempotent", "entity", "migration"]
} | {"recipes/clients_aio.py", "recipes/cache_aio.py"}
NODE_RECIPES = {file.name: file.read_text() for file in ROOT.glob("docs/examples/recipes/*.mts")}
HERE = Path(__file__).parent
LOST = ["raised", "LockLostError"]
RETURNED = ["returned", None]


@pytest.fixture(scope="session")
def node_folder() -> Iterator[Path]:
    """The recipes, compiled with `strict`. They can import the package only below node/."""
    with tempfile.TemporaryDirectory(dir=ROOT / "node/build", prefix="recipes-") as folder:
        config = {
            "extends": "../../tsconfig.json",
            "compilerOptions": {
                "rootDir": ".",
                "outDir": ".",
                "erasableSyntaxOnly": True,
                "rewriteRelativeImportExtensions": True,
            },
            "include": ["*.mts"],
            "exclude": [],
        }
        write_files(Path(folder), NODE_RECIPES | {"tsconfig.json": json.dumps(config)})
        build([ROOT / "node/node_modules/.bin/tsc", "-p", folder])
        yield Path(folder)


@pytest.fixture(params=["python", "node"])
def stage(request: pytest.FixtureRequest, redis_url: str, tmp_path: Path) -> Iterator[Stage]:
    folder = request.getfixturevalue("node_folder") if request.param == "node" else tmp_path
    programs = [*folder.glob("*.mjs"), *HERE.glob("recipe_worker.*")]
    files = marked("recipes/") | {path.name: path.read_text() for path in programs}
    with Stage(redis_url, request.param, files, folder) as stage:
        yield stage


def is_outage(event: Event) -> bool:
    """Whether a call has raised the error of an outage: fencelock's or the Redis client's."""
    errors = ["UnavailableError", "ConnectionError", "MaxRetriesPerRequestError"]
    return event in [["raised", name] for name in errors]


def queue_up(stage: Stage, workers: list[Worker], call: tuple[str, ...], lock: str) -> None:
    for worker in workers:
        worker.send(*call)
    stage.wait_for_waiters(lock, len(workers))


def test_python_recipes_pass_strict_mypy(tmp_path: Path) -> None:
    write_files(tmp_path, marked("recipes/"))
    mypy = [sys.executable, "-m", "mypy", "--strict", f"--cache-dir={TARGET / 'mypy-recipes'}"]
    build([*mypy, "."], tmp_path)


CACHED = ("cached", "price", "@compute")
WAITERS = 1000
also_in_asyncio = pytest.mark.parametrize("stage", ["python", "asyncio", "node"], indirect=True)
also_in_transaction = pytest.mark.parametrize(
    "stage", ["python", "python-transaction", "node"], indirect=True
)


@pytest.mark.parametrize(
    ("stage", "waiters_in_redis"),
    [("python", 7), ("gevent", 7), ("asyncio", 7)],
    indirect=["stage"],
)
@pytest.mark.parametrize("holder_fails", [False, pytest.param(True, marks=pytest.mark.long)])
def test_cache_serves_many_waiters_in_one_process(
    stage: Stage, waiters_in_redis: int, holder_fails: bool
) -> None:
    host = stage.start("cache")
    assert host.call("call_together", WAITERS + 1, *CACHED) == ["compute"]
    stage.wait_for_waiters("fill:price", waiters_in_redis)
    if holder_fails:
        assert host.call("raise", "the database is down") == ["compute"]
    outcomes = {"7": WAITERS, "the database is down": 1} if holder_fails else {"7": WAITERS + 1}
    assert host.answer("7") == ["returned", outcomes]


@pytest.mark.parametrize("stage", ["node"], indirect=True)
def test_cache_callers_in_node_share_one_promise(stage: Stage) -> None:
    host = stage.start("cache")
    assert host.call("call_together", WAITERS, *CACHED) == ["compute"]
    assert host.call("raise", "it is down") == ["returned", {"it is down": WAITERS}]
    assert host.call("call_together", WAITERS, *CACHED) == ["compute"]
    assert stage.locks.inspect("fill:price").waiters == 0
    assert host.answer("7") == ["returned", {"7": WAITERS}]


@also_in_asyncio
def test_cache_waiters_get_the_value_together(stage: Stage) -> None:
    holder, *waiters = (stage.start("cache") for _ in range(3))
    assert holder.call(*CACHED) == ["compute"]
    with ThreadPoolExecutor() as pool:
        # This reader is the first waiter, and keeps its lease: it would block exclusive waiters.
        reading = pool.submit(stage.locks.lock("fill:price", shared=True).acquire, HANG_LIMIT)
        stage.wait_for_waiters("fill:price", 1)
        for waiter in waiters:
            waiter.send(*CACHED)
        stage.wait_for_waiters("fill:price", 3)
        # An empty text is a value, too.
        assert holder.answer("") == ["returned", ""]
        with reading.result():
            assert [waiter.next() for waiter in waiters] == [["returned", ""]] * 2
    assert stage.redis.ttl("price") > 0
    with stage.locks.lock("fill:price"):
        assert holder.call(*CACHED) == ["returned", ""], "a hit needs no lock"


@also_in_asyncio
def test_cache_is_filled_by_one_waiter_after_a_kill(stage: Stage) -> None:
    waiters = [stage.start("cache") for _ in range(2)]
    holder = stage.start("cache", ttl=SHORT_TTL)
    assert holder.call(*CACHED) == ["compute"]
    queue_up(stage, waiters, CACHED, "fill:price")
    holder.kill()
    second, third = first_to_report(waiters)
    assert second.next() == ["compute"]
    assert second.answer("7") == third.next() == ["returned", "7"]


@pytest.mark.parametrize(
    "stage",
    ["python", "asyncio", "python-transaction", "asyncio-transaction", "node"],
    indirect=True,
)
def test_cache_after_an_error_a_loss_and_in_an_outage(stage: Stage) -> None:
    first, second = stage.start("cache", behind_network=True), stage.start("cache")
    assert first.call(*CACHED) == ["compute"]
    queue_up(stage, [second], CACHED, "fill:price")
    assert first.call("raise", "the database is down")[0] == "raised"
    assert second.next() == ["compute"]

    stage.lose_unnoticed("fill:price")
    assert first.call(*CACHED) == ["compute"]
    assert first.answer("new") == ["returned", "new"]
    assert second.answer("old") == LOST
    assert stage.redis.get("price") == "new"

    stage.network.cut()
    assert is_outage(first.call(*CACHED))


ACCESS_TOKEN = ("access_token", "ada", "@refresh")


def log_in(stage: Stage, refresh_token: str) -> None:
    """Stores tokens that need a refresh."""
    tokens = {"access_token": "expired", "refresh_token": refresh_token, "expires_at": 0}
    stage.redis.set("oauth:ada", json.dumps(tokens))


def issued(number: int, expires_in: int = 3600) -> dict[str, object]:
    return {"access_token": f"a{number}", "refresh_token": f"r{number}", "expires_in": expires_in}


def stored_refresh_token(stage: Stage) -> object:
    return json.loads(stage.redis.get("oauth:ada"))["refresh_token"]


def age_tokens(stage: Stage, seconds: float) -> None:
    tokens = json.loads(stage.redis.get("oauth:ada"))
    tokens["expires_at"] -= seconds
    stage.redis.set("oauth:ada", json.dumps(tokens))


def test_oauth_token_is_used_for_most_of_any_lifetime(stage: Stage) -> None:
    log_in(stage, "r0")
    host = stage.start("oauth")
    now = time.time()
    for number, lifetime in enumerate([1, 30, 60, 61, 3600, 365 * 86_400], 1):
        assert host.call("set_clock", now) == RETURNED
        assert host.call(*ACCESS_TOKEN) == ["refresh", f"r{number - 1}"]
        assert host.answer(issued(number, lifetime)) == ["returned", f"a{number}"]
        assert host.call("set_clock", now + 0.85 * lifetime) == RETURNED
        assert host.call(*ACCESS_TOKEN) == ["returned", f"a{number}"]
        now += lifetime - 0.05


def test_oauth_token_is_refreshed_by_one_waiter_after_a_kill(stage: Stage) -> None:
    log_in(stage, "r1")
    waiters = [stage.start("oauth") for _ in range(2)]
    holder = stage.start("oauth", ttl=SHORT_TTL)
    assert holder.call(*ACCESS_TOKEN) == ["refresh", "r1"]
    queue_up(stage, waiters, ACCESS_TOKEN, "refresh:ada")
    holder.kill()
    second, third = first_to_report(waiters)
    assert second.next() == ["refresh", "r1"]
    assert second.answer(issued(2)) == third.next() == ["returned", "a2"]
    assert stored_refresh_token(stage) == "r2"
    with stage.locks.lock("refresh:ada"):
        assert third.call(*ACCESS_TOKEN) == ["returned", "a2"], "a fresh token needs no lock"


@also_in_transaction
def test_oauth_token_is_stored_after_a_loss_unless_it_was_replaced(stage: Stage) -> None:
    log_in(stage, "r1")
    late, other = stage.start("oauth"), stage.start("oauth")
    assert late.call(*ACCESS_TOKEN) == ["refresh", "r1"]
    stage.lose_unnoticed("refresh:ada")
    assert other.call(*ACCESS_TOKEN) == ["refresh", "r1"]
    assert other.call("raise", "invalid_grant")[0] == "raised"
    assert late.answer(issued(2)) == ["returned", "a2"]

    age_tokens(stage, 3600)
    assert late.call(*ACCESS_TOKEN) == ["refresh", "r2"]
    stage.lose_unnoticed("refresh:ada")
    log_in(stage, "of a new login")
    assert late.answer(issued(3)) == ["returned", "a3"]
    assert stored_refresh_token(stage) == "of a new login"


def test_oauth_token_survives_sparse_and_failed_responses(stage: Stage) -> None:
    log_in(stage, "r1")
    host = stage.start("oauth")
    assert host.call(*ACCESS_TOKEN) == ["refresh", "r1"]
    sparse = {"access_token": "a2", "refresh_token": None, "expires_in": "1"}
    assert host.answer(sparse) == ["returned", "a2"]
    age_tokens(stage, 1)
    assert host.call(*ACCESS_TOKEN) == ["refresh", "r1"]
    assert host.answer({"access_token": None, "error": "slow_down"})[0] == "raised"
    assert host.call(*ACCESS_TOKEN) == ["refresh", "r1"]
    assert host.answer({"access_token": "a3", "refresh_token": "r3"}) == ["returned", "a3"]
    assert stored_refresh_token(stage) == "r3"


def test_oauth_token_with_an_invalid_lifetime_is_stored_and_used(stage: Stage) -> None:
    host = stage.start("oauth")
    for lifetime in (-1, "3600s"):
        log_in(stage, "r1")
        assert host.call(*ACCESS_TOKEN) == ["refresh", "r1"]
        assert host.answer({**issued(2), "expires_in": lifetime}) == ["returned", "a2"]
        assert host.call(*ACCESS_TOKEN) == ["returned", "a2"]


def test_oauth_token_outlasts_an_outage(stage: Stage) -> None:
    log_in(stage, "r1")
    holder, other = (stage.start("oauth", behind_network=True) for _ in range(2))
    assert holder.call(*ACCESS_TOKEN) == ["refresh", "r1"]
    stage.network.cut()
    assert is_outage(other.call(*ACCESS_TOKEN))
    # The outage goes on as a refusal of writes, which Redis counts. So a first try surely fails.
    stage.redis.config_set("min-replicas-to-write", 1)
    holder.send("return", issued(2))
    stage.network.restore()
    wait_until(
        lambda: stage.redis.info("commandstats").get("cmdstat_eval", {}).get("failed_calls"),
        "a failed try to store the tokens",
    )
    stage.redis.config_set("min-replicas-to-write", 0)
    assert holder.next() == ["returned", "a2"]
    assert stored_refresh_token(stage) == "r2"


# As the name of a lock, this key would be too long.
KEY = "ada@example.com:" + "k" * 600
REQUEST_ID = sha256(KEY.encode()).hexdigest()
PAY = ("idempotent", KEY, "pay 5", "@handle")
HANDLE = ["handle", REQUEST_ID]


@also_in_transaction
def test_idempotent_request_has_one_result_after_a_kill(stage: Stage) -> None:
    other, *waiters = (stage.start("idempotent") for _ in range(3))
    holder = stage.start("idempotent", ttl=SHORT_TTL)
    assert holder.call(*PAY) == HANDLE
    other.send("idempotent", KEY, "pay 500", "@handle")
    stage.wait_for_waiters(f"request:{REQUEST_ID}", 1)
    for waiter in waiters:
        waiter.send(*PAY)
    stage.wait_for_waiters(f"request:{REQUEST_ID}", 3)
    holder.kill()
    assert other.next() == ["raised", "KeyReusedError"]
    second, third = first_to_report(waiters)
    assert second.next() == HANDLE
    assert stage.redis.ttl(f"result:{REQUEST_ID}") > 0
    assert second.answer("") == third.next() == other.call(*PAY) == ["returned", ""]


def test_idempotent_request_has_one_result_after_a_loss(stage: Stage) -> None:
    late, other = stage.start("idempotent"), stage.start("idempotent")
    assert late.call(*PAY) == HANDLE
    stage.lose_unnoticed(f"request:{REQUEST_ID}")
    assert other.call(*PAY) == HANDLE
    assert other.answer("receipt 2") == ["returned", "receipt 2"]
    assert late.answer("receipt 1") == LOST
    assert late.call(*PAY) == ["returned", "receipt 2"]


def test_idempotent_request_fails_in_an_outage(stage: Stage) -> None:
    holder = stage.start("idempotent", behind_network=True)
    other = stage.start("idempotent", behind_network=True, timeout=1)
    assert holder.call(*PAY) == HANDLE
    stage.network.cut()
    holder.send("return", "receipt 1")
    assert other.call(*PAY) == ["raised", "UnavailableError"]
    assert is_outage(holder.next())
    stage.network.restore()
    retry = stage.start("idempotent")
    assert retry.call(*PAY) == HANDLE


CHANGED, CATCH_UP = ("changed", "17", "@job"), ("catch_up", "17", "@job")
JOB = ["job", "17"]


@also_in_transaction
def test_entity_job_runs_again_for_changes_until_its_release(stage: Stage) -> None:
    holder, other = stage.start("entity"), stage.start("entity")
    assert holder.call(*CHANGED) == JOB
    assert other.call(*CHANGED) == other.call(*CHANGED) == RETURNED
    assert other.call("changed", "18", "@job") == ["job", "18"]
    assert other.answer() == RETURNED
    assert holder.answer() == JOB
    assert holder.answer() == RETURNED

    assert holder.call("ask_before_next_release") == RETURNED
    assert holder.call(*CHANGED) == JOB
    assert holder.answer() == ["release"]
    assert other.call(*CHANGED) == RETURNED
    assert holder.answer() == JOB
    assert holder.answer() == other.call(*CATCH_UP) == RETURNED
    assert other.call("unfinished") == ["returned", []]


def test_entity_job_is_made_up_after_a_kill_and_an_error(stage: Stage) -> None:
    holder, timer = stage.start("entity", ttl=SHORT_TTL), stage.start("entity")
    assert holder.call(*CHANGED) == JOB
    holder.kill()
    stage.wait_until_free("sync-job:17")
    assert timer.call("unfinished") == ["returned", ["17"]]
    assert timer.call(*CATCH_UP) == JOB
    assert timer.call("raise", "the index is down")[0] == "raised"
    assert timer.call(*CATCH_UP) == JOB
    assert timer.answer() == RETURNED
    assert timer.call("unfinished") == ["returned", []]


def test_entity_stays_unfinished_after_a_loss_and_in_an_outage(stage: Stage) -> None:
    late, other = stage.start("entity"), stage.start("entity", behind_network=True)
    assert late.call(*CHANGED) == JOB
    stage.lose_unnoticed("sync-job:17")
    assert other.call(*CHANGED) == JOB
    assert late.answer() == LOST
    stage.network.cut()
    assert is_outage(other.answer())
    assert is_outage(other.call(*CHANGED))
    assert late.call("unfinished") == ["returned", ["17"]]


MIGRATE = ("migrate", 3, "@version", "@apply")
VERSION = ["version"]


def begin_migration(holder: Worker) -> None:
    assert holder.call(*MIGRATE) == holder.answer(0) == VERSION
    assert holder.answer(0) == ["apply", 1]


@also_in_transaction
def test_migration_goes_on_after_a_kill(stage: Stage) -> None:
    second, third = stage.start("migration"), stage.start("migration")
    holder = stage.start("migration", ttl=SHORT_TTL)
    begin_migration(holder)
    for count, waiter in enumerate([second, third], 1):
        assert waiter.call(*MIGRATE) == VERSION
        waiter.send("return", 0)
        stage.wait_for_waiters("migration", count)
    assert holder.answer() == VERSION
    assert holder.answer(1) == ["apply", 2]
    holder.kill()
    assert second.next() == VERSION
    for done in (1, 2):
        assert second.answer(done) == ["apply", done + 1]
        assert second.answer() == VERSION
    assert third.events.empty()
    assert second.answer(3) == RETURNED
    assert third.next() == VERSION
    assert third.answer(3) == RETURNED


def test_migration_begins_no_step_after_a_loss(stage: Stage) -> None:
    holder = stage.start("migration")
    begin_migration(holder)
    assert stage.locks.force_release("migration")
    assert holder.call("return after loss", None) == VERSION
    assert holder.answer(1) == LOST


def test_migration_waits_through_an_outage_only_if_it_has_steps(stage: Stage) -> None:
    stage.network.cut()
    worker = stage.start("migration", behind_network=True)
    assert worker.call(*MIGRATE) == VERSION
    assert worker.answer(3) == RETURNED
    assert worker.call(*MIGRATE) == VERSION
    worker.send("return", 2)
    refusals = stage.network.refusals
    wait_until(lambda: stage.network.refusals >= refusals + 4, "more attempts to connect")
    stage.network.restore()
    assert worker.next() == VERSION
    assert worker.answer(2) == ["apply", 3]
