"""Runs an example as a service does. test_postgres.py sends the requests, and reads the responses."""

import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from traceback import format_exc
from typing import Any


def serve(request: Callable[[], None], caught: type, sqlstate: Callable[[Any], str]) -> None:
    """Calls `request` on a thread for each line of the input, and prints how it ended."""

    def respond() -> None:
        try:
            request()
            outcome = "ok"
        except caught as error:
            outcome = sqlstate(error)
        except Exception:
            outcome = repr(format_exc())
        sys.stdout.write(f"response: {outcome}\n")
        sys.stdout.flush()

    with ThreadPoolExecutor() as threads:
        for _ in sys.stdin:
            threads.submit(respond)
