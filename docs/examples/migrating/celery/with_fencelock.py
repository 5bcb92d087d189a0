"""Tests that pass only after the change."""

import os
import unittest
from typing import Any
from unittest import mock

import celery
import celery_once
import celery_singleton
import fakeredis
import fencelock
from fencelock.celery import LockedTask
from fencelock.celery.once import QueueOnce
from fencelock.celery.singleton import Singleton
from tasks import URL, app, r, report, send_invoice
from test_tasks import LIMIT, eventually


class WithFencelock(unittest.TestCase):
    def test_duplicates_leave_the_worker_to_other_tasks(self) -> None:
        keys = send_invoice.generate_lock(send_invoice.name, [1]), report.get_key([1])
        names = "invoice-1", "report-1"
        for task, key, name in zip((send_invoice, report), keys, names, strict=True):
            first = task.delay(1)
            self.assertTrue(r.blpop([f"begun:{name}"], LIMIT))
            duplicates = []
            for _ in range(4):
                r.delete(key)
                duplicates.append(task.delay(1, urgent=True))
            # The worker has two slots, of which the first run has one.
            r.rpush(f"end:{name}0", 1)
            self.assertEqual(task.delay(10).get(LIMIT), f"{name}0")
            eventually(lambda: sum(one.ready() for one in duplicates) == 3)  # noqa: B023
            self.assertEqual(r.llen(f"begun:{name}"), 0)
            r.rpush(f"end:{name}", 1, 1)
            self.assertEqual(first.get(LIMIT), name)
            self.assertCountEqual([one.get(LIMIT) for one in duplicates], [name, None, None, None])

    def test_the_old_classes_have_the_same_keys(self) -> None:
        def old(base: type, task: LockedTask, **options: object) -> LockedTask:
            run = staticmethod(task.run)
            made = type("Old", (base,), {"name": task.name, "run": run, **options})()
            made.bind(app)
            return made  # type: ignore[no-any-return]

        singleton = old(celery_singleton.Singleton, send_invoice, unique_on=["customer"])
        once = old(celery_once.QueueOnce, report, once={"keys": ["day"]})
        for day, one, other in ((2, singleton, send_invoice), (3, send_invoice, singleton)):
            first = one.delay(day)
            self.assertEqual(other.delay(day).id, first.id)
            r.rpush(f"end:invoice-{day}", 1)
            first.get(LIMIT)
        for day, one, other in ((2, once, report), (3, report, once)):
            first = one.delay(day)
            self.assertRaises(celery_once.AlreadyQueued, other.delay, day)
            r.rpush(f"end:report-{day}", 1)
            first.get(LIMIT)
        with fencelock.connect(URL) as client:
            for task, by in ((send_invoice, "customer"), (report, "day")):
                locked = old(LockedTask, task, unique_on=by, lock_client=client)
                self.assertEqual(locked.lock_for([4], {}).name, task.lock_for([4], {}).name)


class WithoutServer(unittest.TestCase):
    """A project's unit tests, in which the libraries' backends are mocks."""

    def setUp(self) -> None:
        self.enterContext(mock.patch.dict(os.environ, FENCELOCK_URL=""))
        self.backend = mock.MagicMock()
        self.enterContext(mock.patch.object(Singleton, "singleton_backend", self.backend))
        self.enterContext(mock.patch.object(QueueOnce, "once_backend", self.backend))
        eager = celery.Celery(broker="memory://", set_as_current=False)
        eager.conf.update(task_always_eager=True, ONCE={"settings": {}})

        def has_lease(task: Any, customer: object, again: bool = False, log: object = print) -> Any:
            return task(customer) if again else hasattr(task, "lease")

        self.tasks = [
            eager.task(base=base, name=base.__name__, bind=True, shared=False)(has_lease)
            for base in (QueueOnce, Singleton)
        ]

    def test_a_direct_call_takes_no_lock(self) -> None:
        os.environ["FENCELOCK_URL"] = "memory:"
        self.assertEqual([task({1, 2}) for task in self.tasks], [False, False])

    def test_an_eager_task_locks_only_on_a_named_server(self) -> None:
        self.assertEqual([task.delay(1).get() for task in self.tasks], [False, False])
        os.environ["FENCELOCK_URL"] = "memory:"
        self.assertEqual([task.delay(1).get() for task in self.tasks], [True, True])
        self.assertEqual([task.delay(1, True).get() for task in self.tasks], [True, True])

    def test_a_backend_without_redis_runs_the_task_without_a_lease(self) -> None:
        self.backend.redis = None
        for task in self.tasks:
            # A worker's request is neither direct nor eager.
            task.push_request(called_directly=False)
            self.addCleanup(task.pop_request)
            with self.assertLogs("fencelock", "WARNING"):
                self.assertFalse(task(1))

    def test_fakeredis_and_arguments_that_are_no_json(self) -> None:
        self.backend.redis = fakeredis.FakeRedis()
        for task in self.tasks:
            with task.lock_for([1], {}), task.lock_for([2], {}):
                self.assertIsNone(task.lock_for([1], {}).try_acquire())
