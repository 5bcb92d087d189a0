"""`fencelock exporter`."""

import contextlib
import json
import re
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from metrics import lint, samples, server
from shell import HANG_LIMIT, PROGRAM, eventually, fencelock, holds, send, stop

Start = Callable[..., subprocess.Popen[str]]
UP = "fencelock_server_up"


@contextlib.contextmanager
def exporter(*words: str) -> Iterator[str]:
    """Runs an exporter, and yields its metrics URL. It must exit cleanly on SIGTERM."""
    command = [PROGRAM, "exporter", "--listen", "127.0.0.1:0", *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        try:
            yield process.stdout.readline().strip()
            process.terminate()
            assert process.wait(HANG_LIMIT) == 0
        finally:
            process.kill()


def page(address: str, limit: float = HANG_LIMIT) -> str:
    headers = {"X-Prometheus-Scrape-Timeout-Seconds": str(limit)}
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(
        urllib.request.Request(address, headers=headers), timeout=HANG_LIMIT
    ) as answer:
        assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
        return str(answer.read().decode())


def connect(address: str) -> socket.socket:
    return socket.create_connection(("127.0.0.1", urlsplit(address).port), timeout=HANG_LIMIT)


def redis(url: str, *words: str) -> str:
    return subprocess.check_output(["redis-cli", "-p", str(urlsplit(url).port), *words], text=True)


def pid_of(url: str) -> int:
    return int(re.findall(r"process_id:(\d+)", redis(url, "INFO"))[0])


def hold(start: Start, name: str, *words: str) -> None:
    start("run", name, *words, "--", "sleep", "600")
    eventually(lambda: holds(name), f"{name} is held")


def waiters(name: str) -> int:
    """Returns the server's own count of waiters, which includes dead ones."""
    return int(json.loads(fencelock("ls", name, "--json").stdout)["waiters"])


@pytest.fixture
def backend(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        if request.param == "postgres":
            monkeypatch.setenv("FENCELOCK_URL", request.getfixturevalue("postgres"))
        elif request.param != "file":
            arguments = [] if request.param == "redis" else [request.param]
            monkeypatch.setenv("FENCELOCK_URL", stack.enter_context(server(*arguments)))
        yield


@pytest.mark.ci
@pytest.mark.parametrize("backend", ["file", "redis", "postgres", "zookeeper"], indirect=True)
def test_holders_and_waiters_are_counted_by_group(backend: None, start: Start) -> None:
    begun = time.time()
    hold(start, "order-1")
    hold(start, "cart-1", "--shared")
    start("run", "cart-1", "--shared", "--", "sleep", "600")
    hold(start, "other")
    start("run", "order-1", "--", "true")
    groups = ["--group=shop=order-*", "--group=shop=cart-?", "--group=idle=*-1"]
    shop = '{fencelock_group="shop"}'
    order = '{fencelock_group="shop",fencelock_lock="order-1"}'
    with exporter(*groups, "--top-after", "0") as address:
        wait = "fencelock_lock_longest_wait_seconds" + order
        eventually(lambda: samples(page(address)).get(wait, 0) > 0.1, "a wait is seen")
        eventually(lambda: samples(page(address))["fencelock_server_holders" + shop] == 3, "three")
        text = page(address)
    lint(text)
    seen = samples(text)
    held = 'fencelock_server_held_locks{fencelock_group="%s"}'
    assert [seen[held % group] for group in ["shop", "idle", "default"]] == [2, 0, 1]
    assert (seen[UP], seen["fencelock_server_may_evict"]) == (1, 0)
    assert seen["fencelock_server_waiters" + shop] == 1
    assert seen["fencelock_server_contended_locks" + shop] == 1
    assert seen["fencelock_server_longest_wait_seconds" + shop] == seen[wait] < time.time() - begun
    assert 0.1 < seen["fencelock_server_oldest_holder_seconds" + shop] < time.time() - begun
    shown = json.loads(fencelock("show", "order-1", "--json").stdout)
    assert seen["fencelock_lock_fence" + order] == shown["holders"][0]["fence"]


@pytest.mark.ci
@pytest.mark.parametrize("backend", ["file", "redis", "postgres"], indirect=True)
def test_a_periodic_job_has_its_last_success(backend: None) -> None:
    before = time.time()
    assert fencelock("run", "report", "--every", "1h", "--", "true").returncode == 0
    after = time.time()
    assert fencelock("run", "fails", "--every", "1h", "--", "false").returncode == 1
    assert fencelock("run", "other", "--once-every", "1h", "--", "true").returncode == 0
    with exporter("--group=jobs=rep*") as address:
        text = page(address)
    lint(text)
    seen, labels = samples(text), '{fencelock_group="jobs",fencelock_lock="report"}'
    success = seen.pop("fencelock_job_last_success_timestamp_seconds" + labels)
    assert before - 0.01 <= success <= after + 0.01
    assert seen.pop("fencelock_job_period_seconds" + labels) == 3600
    assert not [name for name in seen if name.startswith("fencelock_job_")]
    assert sum(count for name, count in seen.items() if "held_locks" in name) == 0
    with exporter("--top", "0") as address:
        assert "report" not in page(address)


@pytest.mark.ci
@pytest.mark.parametrize("backend", ["file", "redis", "postgres"], indirect=True)
def test_dead_waiters_are_neither_counted_nor_removed(backend: None, start: Start) -> None:
    def join(label: str, ttl: str) -> subprocess.Popen[str]:
        before = waiters("a")
        process = start("run", "a", "--label", label, "--ttl", ttl, "--", "true")
        eventually(lambda: waiters("a") > before, f"{label} waits")
        return process

    def shown() -> tuple[int, list[str]]:
        lock = json.loads(fencelock("show", "a", "--json").stdout)
        return lock["waiters"], [waiter["label"] for waiter in lock["queue"]]

    hold(start, "a")
    # The first waiter stays alive, so that no poll removes the others.
    first, killed, stopped = join("first", "10m"), join("killed", "10m"), join("stopped", "3s")
    eventually(lambda: shown() == (3, ["first", "killed", "stopped"]), "all are listed")
    with exporter() as address:

        def seen(metric: str) -> float:
            return samples(page(address))[f'fencelock_server_{metric}{{fencelock_group="default"}}']

        eventually(lambda: seen("waiters") == 3, "all are counted")
        stop(stopped.pid)
        killed.kill()
        eventually(lambda: seen("waiters") == 1, "the dead are left out")
        assert shown() == (1, ["first"])
        first.kill()
        eventually(lambda: seen("waiters") == 0, "nobody waits")
        assert (seen("contended_locks"), seen("longest_wait_seconds")) == (0, 0)
    assert waiters("a") == 3


@pytest.mark.ci
def test_a_lasting_short_queue_gets_its_own_series(start: Start) -> None:
    def look(address: str) -> tuple[bool, bool]:
        """Whether a lock with new clients has its own series, and whether its age would do."""
        hold(start, "hot")
        queue = [start("run", "hot", "--", "true") for _ in range(2)]
        eventually(lambda: waiters("hot") == 2, "two wait")
        seen = samples(page(address))
        for process in queue:
            process.terminate()
            process.wait(HANG_LIMIT)
        fencelock("release", "hot", "--force")
        age = seen['fencelock_server_oldest_holder_seconds{fencelock_group="default"}']
        return any('fencelock_lock="hot"' in name for name in seen), age >= 2

    with exporter("--top-after", "2s") as address:
        is_named, is_old = look(address)
        assert is_named == is_old
        # The passing of time is what is tested.
        time.sleep(2)
        assert look(address)[0]


@pytest.mark.parametrize("words", [["exporter", "--listen", "127.0.0.1:0"], ["top"]])
def test_a_store_without_clients_is_refused(words: list[str]) -> None:
    for url, said in [("memory:", "own process"), ("file:typo/db", "typo/db does not exist")]:
        done = fencelock(*words, "--url", url)
        assert (done.returncode, said in done.stderr) == (64, True), done.stderr
    assert not list(Path().glob("typo*"))


def test_a_file_that_does_not_exist_yet_is_read_once_it_does(
    start: Start, capfd: pytest.CaptureFixture[str]
) -> None:
    with exporter() as address:
        assert samples(page(address))[UP] == 1
        assert not list(Path().iterdir())
        hold(start, "late")
        eventually(lambda: "oldest_holder_seconds{" in page(address), "the holder is seen")
    assert "does not exist yet" in capfd.readouterr().err


@pytest.mark.ci
def test_series_of_locks_are_limited_and_their_names_escaped(start: Start) -> None:
    for name in ["z\n", "z\\n", '"} 1', "young"]:
        hold(start, name)
    with exporter("--top", "3", "--top-after", "0") as few, exporter("--top-after", "1h") as none:
        text = page(few)
        assert "fencelock_lock" not in page(none)
    lint(text)
    named = re.findall(r'fencelock_lock_holders\{.*?,fencelock_lock="(.*)"\} 1', text)
    assert sorted(named) == [r"\"} 1", r"z\\\\n", r"z\\n"]


def test_a_server_that_is_down_gives_no_stale_numbers(workdir: Path) -> None:
    path = workdir / "redis.sock"
    command = ["redis-server", "--port", "0", "--unixsocket", str(path), "--requirepass", "s3cret"]
    with exporter("--url", f"unix://:s3cret@{path}") as address:
        for _ in range(2):
            text = page(address)
            assert (samples(text)[UP], len(samples(text)), "s3cret" in text) == (0, 3, False)
            with subprocess.Popen(command, stdout=subprocess.DEVNULL) as running:
                try:
                    eventually(lambda: samples(page(address))[UP] == 1, "the server is up")
                finally:
                    running.kill()


@pytest.mark.ci
def test_eviction_is_reported_or_unknown() -> None:
    with server() as url, exporter("--url", url) as address:
        redis(url, "CONFIG", "SET", "maxmemory", "1gb")
        redis(url, "CONFIG", "SET", "maxmemory-policy", "volatile-lru")
        assert samples(page(address))["fencelock_server_may_evict"] == 0
        redis(url, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        assert samples(page(address))["fencelock_server_may_evict"] == 1
        redis(url, "ACL", "SETUSER", "default", "-info")
        seen = samples(page(address))
        assert (seen[UP], "fencelock_server_may_evict" in seen) == (1, False)


@pytest.mark.ci
def test_scrapes_share_a_survey_and_time_out_on_a_silent_server() -> None:
    with (
        server() as url,
        exporter("--url", url, "--server-timeout", "10m") as address,
        contextlib.ExitStack() as stack,
    ):
        assert samples(page(address))[UP] == 1
        pid = pid_of(url)
        stop(pid)
        try:
            clients = [stack.enter_context(connect(address)) for _ in range(8)]
            for client in clients:
                client.sendall(b"GET /metrics HTTP/1.1\r\n\r\n")
            seen = samples(page(address, 0.5))
            assert (seen[UP], seen["fencelock_server_scrape_duration_seconds"]) == (0, 0.45)
        finally:
            send(signal.SIGCONT, [pid])
        pages = {stack.enter_context(client.makefile("rb")).read() for client in clients}
        assert all(UP.encode() in each for each in pages)
        # Each survey's page has its own duration. A late thread may need another survey.
        assert len(pages) <= 4


@pytest.mark.ci
def test_idle_connections_do_not_block_scrapes() -> None:
    with exporter() as address, contextlib.ExitStack() as stack:
        silent = [stack.enter_context(connect(address)) for _ in range(100)]
        silent[-1].sendall(b"GET /met")
        assert samples(page(address))[UP] == 1
        # The oldest connection was closed to make room, long before its timeout.
        silent[0].setblocking(False)
        assert silent[0].recv(1) == b""
        silent[-1].sendall(b"rics HTTP/1.1\r\n\r\n")
        assert silent[-1].recv(12) == b"HTTP/1.1 200"


def test_other_requests_get_their_status() -> None:
    with exporter() as address:
        for request, status in [
            (b"GET / HTTP/1.0", 200),
            (b"HEAD /metrics?a=b HTTP/1.1\r\nx-prometheus-scrape-timeout-seconds: NaN", 200),
            (b"GET /metrics HTTP/1.1\r\nX-Prometheus-Scrape-Timeout-Seconds: inf", 200),
            (b"GET /other HTTP/1.1", 404),
            (b"POST /metrics HTTP/1.1", 405),
            (b"\xff\x00", 400),
            (b"GET /" + b"a" * 20_000, 431),
        ]:
            with connect(address) as client, client.makefile("rb") as reader:
                client.sendall(request + b"\r\n\r\n")
                answer = reader.read()
            assert answer.startswith(b"HTTP/1.1 %d " % status)
            assert answer.endswith(b"\r\n\r\n") == request.startswith(b"HEAD")


def test_invalid_options_are_reported_at_startup() -> None:
    with exporter() as address:
        for words, said in [
            (["--listen", urlsplit(address).netloc], "can't listen on"),
            (["--listen", ":9736"], "0.0.0.0:9736"),
            (["--group", "order-*"], "a name of 1 to 64 bytes"),
            (["--listen", "127.0.0.1:0", "--group", "order-*=orders"], "name first"),
            (["--listen", "127.0.0.1:0", "--group", "orders = order-*"], "no spaces"),
            (["--listen", "127.0.0.1:0", "--group", "orders=order-* "], "no spaces"),
            (["--listen", "127.0.0.1:0", "--group", "orders='order-*'"], "quotes"),
            (["--listen", "127.0.0.1:0", "--group", "orders=a-*,b-*"], "once for each"),
            (["--listen", "127.0.0.1:0", "--group", "orders=a-*|b-*"], "once for each"),
            (["--listen", "127.0.0.1:0", "--group", "a=a-* b=b-*"], "once for each"),
            (["--listen", "127.0.0.1:0", "--url", "nothing://"], "known scheme"),
        ]:
            done = fencelock("exporter", *words)
            assert (done.returncode, said in done.stderr) == (64, True), done.stderr
