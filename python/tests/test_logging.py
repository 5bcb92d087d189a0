import contextlib
import logging
import queue
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator

import pytest
import redis

import fencelock
from conftest import HANG_LIMIT, Program, Server

logger = logging.getLogger("fencelock")


class Records(logging.Handler):
    """A handler that collects log records in a queue."""

    def __init__(self) -> None:
        super().__init__()
        self.queue: queue.Queue[logging.LogRecord] = queue.Queue()

    def emit(self, record: logging.LogRecord) -> None:
        self.queue.put(record)

    def wait_for(self, text: str) -> logging.LogRecord:
        """Returns the next record that has the text. Clients of earlier tests may log, too."""
        while text not in (record := self.queue.get(timeout=HANG_LIMIT)).getMessage():
            pass
        return record


@pytest.fixture
def records() -> Iterator[Records]:
    records = Records()
    logger.addHandler(records)
    yield records
    logger.removeHandler(records)


def lose(client: fencelock.Client, name: str, raw: redis.Redis) -> fencelock.Lease:
    lease = client.lock(name, ttl=600).acquire()
    raw.delete(name)
    with pytest.raises(fencelock.LockLostError):
        lease.renew()
    return lease


def test_lost_lease_is_a_warning(
    client: fencelock.Client, name: str, raw: redis.Redis, records: Records
) -> None:
    lease = lose(client, name, raw)
    record = records.wait_for(name)
    assert (record.name, record.levelno) == ("fencelock", logging.WARNING)
    fields = record.__dict__["fencelock"]
    held = fields["held_ms"]
    assert fields == {"lock": name, "reason": "refused", "fence": lease.fence, "held_ms": held}
    assert 0 <= held < HANG_LIMIT * 1000
    assert record.getMessage() == (
        f"lease lost (lock={name!r}, reason='refused', fence={lease.fence}, held_ms={held})"
    )


@contextlib.contextmanager
def proxy_to(port: int, cut: threading.Event) -> Iterator[str]:
    """Yields the URL of a proxy. If `cut` is set, it closes a connection instead of one reply."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", port)) as server:
                threading.Thread(target=self.pass_replies, args=(server,), daemon=True).start()
                with contextlib.suppress(OSError):
                    while request := self.request.recv(65536):
                        server.sendall(request)

        def pass_replies(self, server: socket.socket) -> None:
            with contextlib.suppress(OSError):
                while (reply := server.recv(65536)) and not cut.is_set():
                    self.request.sendall(reply)
                cut.clear()
                self.request.shutdown(socket.SHUT_RDWR)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"redis://127.0.0.1:{proxy.server_address[1]}"
        finally:
            proxy.shutdown()


def test_a_release_logs_before_it_returns(own_server: Server, records: Records) -> None:
    cut = threading.Event()
    with proxy_to(own_server.port, cut) as url, fencelock.connect(url) as client:
        with client.lock("doubtful", ttl=600):
            cut.set()
        assert records.wait_for("may have been lost").thread == threading.get_ident()


def test_a_failed_callback_is_logged_with_its_lock(
    client: fencelock.Client, raw: redis.Redis, records: Records
) -> None:
    lease = lose(client, "17", raw)
    assert records.wait_for("'17'").__dict__["fencelock"]["lock"] == "17"
    lease.on_lost(lambda _: 1 / 0)
    record = records.wait_for("'17'")
    assert record.__dict__["fencelock"] == {"lock": "17", "fence": lease.fence}


def test_a_server_that_may_evict_locks_is_a_warning(own_server: Server, records: Records) -> None:
    with redis.Redis(port=own_server.port) as raw:
        raw.config_set("maxmemory", "100mb")
        raw.config_set("maxmemory-policy", "allkeys-lru")
    with fencelock.connect(own_server.url, danger_accept_unsafe_server=True):
        record = records.wait_for("allkeys-lru")
    assert record.levelno == logging.WARNING


def test_percent_signs_and_line_breaks_are_text(
    client: fencelock.Client, raw: redis.Redis, records: Records
) -> None:
    lose(client, "100%s\nWARNING forged", raw)
    assert r"'100%s\nWARNING forged'" in records.wait_for("forged").getMessage()


def test_failing_handler_does_not_stop_callbacks(
    client: fencelock.Client,
    name: str,
    raw: redis.Redis,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    class Failing(logging.Handler):
        def handle(self, record: logging.LogRecord) -> bool:
            raise KeyError("handler")

    monkeypatch.setattr(logger, "handlers", [Failing()])
    called: queue.Queue[fencelock.Lease] = queue.Queue()
    lease = lose(client, name, raw)
    lease.on_lost(called.put)
    assert called.get(timeout=HANG_LIMIT) is lease
    assert "KeyError: 'handler'" in capfd.readouterr().err


NO_THREADS = """
import queue, sys, threading, time
import fencelock

def refuse(thread):
    raise RuntimeError("can't start new thread")

start, threading.Thread.start = threading.Thread.start, refuse
client = fencelock.connect()
lost = queue.SimpleQueue()
leases = [client.lock(sys.argv[1], ttl=600, on_lost=lost.put).acquire()]
assert leases[0].is_held() and not fencelock._process._events.started_generation
client.force_release(sys.argv[1])
# The holder learns of this loss by a message, which the next lease's expiry could overtake.
while leases[0].is_held():
    time.sleep(0.01)
threading.Thread.start = start
leases.append(client.lock(sys.argv[1], ttl=0.1, renew=False, on_lost=lost.put).acquire())
assert [lost.get(timeout=HANG_LIMIT) for _ in leases] == leases

class Exits(logging.Handler):
    def emit(self, record):
        logger.removeHandler(self)
        raise SystemExit

logger = logging.getLogger("fencelock")
logger.addHandler(Exits())
# A new client logs its first loss at once.
leases.append(fencelock.connect().lock(sys.argv[1], ttl=0.1, renew=False).acquire())
while fencelock._process._events.started_generation:
    time.sleep(0.01)
lease = client.lock(sys.argv[1], ttl=0.1, renew=False, on_lost=lost.put).acquire()
assert lost.get(timeout=HANG_LIMIT) is lease
print("done")
"""


def test_event_thread_restarts_after_a_failed_start_or_an_exit(
    program: Callable[[str], Program],
) -> None:
    assert program(NO_THREADS).end() == (0, "done\n")


def test_records_below_the_log_level_are_dropped(
    url: str,
    name: str,
    raw: redis.Redis,
    records: Records,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    notified: queue.Queue[fencelock.Lease] = queue.Queue()
    monkeypatch.setattr(logger, "level", logging.CRITICAL)
    logger.manager._clear_cache()  # type: ignore[attr-defined]
    with fencelock.connect(url) as client:
        lease = lose(client, name, raw)
        lease.on_lost(notified.put)
        # Events are ordered, so a log record would have arrived before the callback.
        assert notified.get(timeout=HANG_LIMIT) is lease
        monkeypatch.undo()
        logger.manager._clear_cache()  # type: ignore[attr-defined]
        assert not any(name in record.getMessage() for record in records.queue.queue.copy())
    with fencelock.connect(url) as client:
        lose(client, name, raw)
        records.wait_for(name)


FIRST_CLIENT = """
import logging, threading, fencelock

logged = threading.Event()
handler = logging.Handler()
handler.emit = lambda record: "sslrootcert" in record.getMessage() and logged.set()
logging.getLogger("fencelock").addHandler(handler)
url = "postgres://app@127.0.0.1:1/shop?sslmode=require&sslrootcert=missing.crt"
with fencelock.connect(url, lazy=True):
    print(logged.wait(HANG_LIMIT))
"""


def test_warning_of_the_first_connect_is_logged(program: Callable[[str], Program]) -> None:
    assert program(FIRST_CLIENT).end() == (0, "True\n")
