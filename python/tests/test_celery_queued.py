"""The base of Celery's drop-ins. The example in docs/examples/migrating has the real libraries."""

from typing import Any

import pytest
import redis

import fencelock
from conftest import Server
from test_celery_task import app, define, deliver

# On Windows, the import above skips these tests.
# isort: split
from fencelock.celery._queued import QueuedTask

__all__ = ["app"]


class DropIn(QueuedTask):
    """Refuses to be queued, as the libraries do while their key exists."""

    def apply_async(self, *args: object, **options: object) -> None:
        raise AssertionError("the library has taken the task for a duplicate")


@pytest.mark.usefixtures("url")
def test_one_duplicate_follows_each_run_and_none_waits(app: Any) -> None:
    runs: list[str] = []
    task = define(app, lambda self: runs.append(self.request.id), DropIn, unique_on="customer")
    lock = task.lock_for([17], {})
    with lock:
        (successor,) = deliver(task, 17, id="first", message={"expires": "2999-01-01T00:00:00Z"})
        assert successor["expires"] is None
        assert deliver(task, 17, id="equal") == []
        (successor,) = deliver(task, 17, id="first", message=successor)
        assert len(deliver(task, 17, True, id="other arguments")) == 1
        assert len(deliver(task, 17, id="retry", retries=1)) == 1
        chain = {"chain": [dict(task.s())]}
        assert [one["id"] for one in deliver(task, 17, id="chain", message=chain)] == ["chain"]
    assert deliver(task, 17, id="first", message=successor) == []
    with lock:
        assert len(deliver(task, 17, id="behind the next run")) == 1
    assert runs == ["first"]


@pytest.mark.usefixtures("url")
def test_a_redelivered_copy_stands_for_no_duplicate(app: Any) -> None:
    task = define(app, base=DropIn)
    task.push_request(id="running", retries=0, called_directly=False)
    lock = task.lock_for([17], {})
    task.pop_request()
    with lock:
        assert len(deliver(task, 17, id="running")) == 1
        assert len(deliver(task, 17, id="duplicate")) == 1


def test_duplicates_are_skipped_on_a_redis_that_evicts(app: Any, own_server: Server) -> None:
    with redis.Redis.from_url(own_server.url) as admin:
        admin.config_set("maxmemory", "1gb")
        admin.config_set("maxmemory-policy", "allkeys-lru")
    with fencelock.connect(own_server.url, lazy=True) as client:
        task = define(app, base=DropIn, lock_client=client)
        with task.lock_for([17], {}):
            assert [len(deliver(task, 17, id=id)) for id in "ab"] == [1, 0]
