"""The service in Node responds with success if it loses its lease during a payment.

python/tests/test_docs_lost.py tests the same for the services in Python.
"""

import re
from pathlib import Path

from pages import marked
from programs import NODE, free_port, with_single_attempts
from test_services import compiled_typescript, pay, start_service

PAYMENT = re.compile(r"^.*// write under this fence.*$", re.MULTILINE)
# The payment goes on until the client has noticed the loss.
LOSE = """
const lost = new Promise((resolve) => lease.signal.addEventListener("abort", resolve));
await client.forceRelease(lease.name);
await lost;
await new Promise((resolve) => setImmediate(resolve));
"""


def test_committed_payment_is_reported_as_paid(redis_url: str, tmp_path: Path) -> None:
    name = "express/server.mts"
    code, payments = PAYMENT.subn(lambda line: LOSE + line[0], with_single_attempts(marked()[name]))
    assert payments == 1
    port = free_port()
    with (
        compiled_typescript(Path(name).name, code) as program,
        start_service([NODE, str(program)], tmp_path, redis_url, port) as service,
    ):
        service.wait_for_port(port)
        assert pay(port)[0] == 200
