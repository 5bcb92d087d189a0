import time
import unittest
from collections.abc import Callable

from celery_once import AlreadyQueued
from tasks import r, report, send_invoice

LIMIT = 120


def eventually(condition: Callable[[], object]) -> None:
    until = time.monotonic() + LIMIT
    while not condition():
        assert time.monotonic() < until
        time.sleep(0.01)


class Tasks(unittest.TestCase):
    def test_a_second_invoice_is_the_first(self) -> None:
        first = send_invoice.delay(17)
        self.assertEqual(send_invoice.delay(17, urgent=True).id, first.id)
        self.assertTrue(r.blpop(["begun:invoice-17"], LIMIT))
        self.assertEqual(send_invoice.delay(17).id, first.id)
        r.rpush("end:invoice-17", 1)
        self.assertEqual(first.get(LIMIT), "invoice-17")
        eventually(lambda: not r.exists(send_invoice.generate_lock(send_invoice.name, [17])))

    def test_a_second_report_is_refused(self) -> None:
        first = report.delay("monday")
        self.assertRaises(AlreadyQueued, report.delay, "monday", urgent=True)
        r.rpush("end:report-monday", 1)
        self.assertEqual(first.get(LIMIT), "report-monday")
        eventually(lambda: not r.exists(report.get_key(["monday"])))
