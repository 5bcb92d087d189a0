import http.client
import json
import socket
import threading
import unittest
from contextlib import closing

import uvicorn
from app import app
from locks import r


class Payments(unittest.TestCase):
    def setUp(self) -> None:
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        self.port = listener.getsockname()[1]
        server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
        thread = threading.Thread(target=server.run, args=([listener],))
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(setattr, server, "should_exit", True)

    def pay(self, number: str) -> tuple[int, object]:
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=120)) as server:
            server.request("POST", f"/invoices/{number}/pay")
            answer = server.getresponse()
            return answer.status, json.load(answer)

    def test_a_payment_holds_the_lock_until_its_end(self) -> None:
        self.assertEqual(self.pay("17"), (200, {"alone": True}))
        self.assertTrue(r.lock("invoice-17").acquire(blocking_timeout=5))

    def test_a_second_payment_is_refused(self) -> None:
        with r.lock("invoice-18", timeout=120):
            self.assertEqual([self.pay("18")[0], self.pay("018")[0]], [409, 409])

    def test_a_wrong_number_is_refused(self) -> None:
        self.assertEqual(self.pay("x")[0], 422)
