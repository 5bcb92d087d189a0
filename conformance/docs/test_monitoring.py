"""Injects faults, and checks that each shipped alert fires and each dashboard query has data.

Redis, Prometheus, the node exporter and the OpenTelemetry Collector are the real ones, and this
program is the instrumented service. scripts/test/monitoring.sh runs it.
"""

import contextlib
import json
import os
import random
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fencelock
import fencelock.otel
import pytest
import redis
from monitoring_stack import SHIPPED, Stack, dashboard, filled, quick_rules, running, stack
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.resources import Resource
from pages import marked
from programs import rust_program, server

pytestmark = pytest.mark.long

SETUP = "monitoring/setup.py"
JOBS = "monitoring/jobs.yml"
CLAIMED = {SETUP, JOBS}
# Longer than the limit for hangs, as Prometheus has to watch a fault for a while.
TIMEOUT_S = 180
SEED = int(os.environ.get("FENCELOCK_SEED", "1"))
# The alerts that have been seen to fire.
fired: set[str] = set()
# Two forked workers, each of which loses its first lease before it has exported anything.
WORKERS = """
import os, sys, time
import fencelock

for _ in range(2):
    if os.fork() == 0:
        lease = fencelock.connect().lock("first", group="first", max_hold=0.2).acquire()
        while not lease.lost_reason():
            time.sleep(0.05)
        sys.exit()
sys.exit(os.wait()[1] or os.wait()[1])
"""


def wait_until(missing: Callable[[], object], what: str) -> None:
    """Waits until nothing is missing. Prometheus may not listen yet."""
    end = time.monotonic() + TIMEOUT_S
    while True:
        try:
            lack = missing()
        except OSError as error:
            lack = error
        if not lack:
            print("ok:", what.strip(), flush=True)
            return
        assert time.monotonic() < end, f"not within {TIMEOUT_S} s: {what}: {lack}"
        time.sleep(0.5)


def firing(on: Stack, alert: str, labels: str = "") -> bool:
    return bool(on.query(f'ALERTS{{alertname="Fencelock{alert}", alertstate="firing", {labels}}}'))


def expect(on: Stack, alert: str, labels: str = "") -> None:
    wait_until(lambda: not firing(on, alert, labels), f"{alert} fires {labels}")
    fired.add(alert)


@contextlib.contextmanager
def service(on: Stack, url: str) -> Iterator[fencelock.Client]:
    """A shop whose threads use locks all the time."""
    exporter = OTLPMetricExporter(f"http://{on.otlp}/v1/metrics")
    reader = PeriodicExportingMetricReader(exporter, export_interval_millis=1000)
    provider = MeterProvider([reader], Resource.create({"service.name": "shop"}))
    fencelock.otel.instrument(meter_provider=provider)
    over = threading.Event()
    expected = (
        fencelock.AcquireTimeoutError,
        fencelock.UnavailableError,
        fencelock.UnsupportedError,
    )

    def work(kind: str, names: int, number: int) -> None:
        chance = random.Random(f"{SEED}-{number}")
        while not over.is_set():
            lock = client.lock(f"{kind}-{chance.randrange(names)}", group=f"{kind}s")
            with contextlib.suppress(*expected), lock.acquire(timeout=1):
                time.sleep(chance.uniform(0.02, 0.2))

    with fencelock.connect(url) as client, ThreadPoolExecutor(8) as pool:
        kinds = [("order", 3), ("cart", 30)] * 4
        workers = [pool.submit(work, *kind, number) for number, kind in enumerate(kinds)]
        try:
            yield client
        finally:
            over.set()
            provider.shutdown()
        for worker in workers:
            worker.result()


def calm(on: Stack, client: fencelock.Client) -> None:
    """Healthy work raises no alert."""
    with client.lock("cart-long", ttl=12, group="carts"):
        wait_until(lambda: not on.query("fencelock_renewal_margin_count"), "a renewal is measured")
    wait_until(lambda: on.query("ALERTS"), "no alert is active")


def stall(on: Stack, client: fencelock.Client, admin: redis.Redis) -> None:
    """Stops the server until a renewal is late. One of these TTLs nearly runs out each time."""
    for _ in range(10):
        leases = [client.lock(f"cart-t{ttl}", ttl=ttl, group="carts").acquire() for ttl in (4, 5)]
        time.sleep(1)
        admin.client_pause(2500)
        time.sleep(6)
        for lease in leases:
            with contextlib.suppress(fencelock.LockLostError):
                lease.release()
        if firing(on, "RenewalsLate"):
            break
    expect(on, "RenewalsLate", 'job="shop", fencelock_group="carts"')


def documented_service(on: Stack, url: str) -> None:
    """The manual's setup keeps workers apart, and a counter that begins with 1 raises its alert."""
    settings = {"OTEL_SERVICE_NAME": "web", "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{on.otlp}"}
    environment = os.environ | settings | {"FENCELOCK_URL": url}
    command = [sys.executable, "-c", marked()[SETUP] + WORKERS]
    subprocess.run(command, env=environment, check=True, timeout=TIMEOUT_S)
    losses = 'fencelock_losses_total{job="web"} == 1'
    wait_until(lambda: len(on.query(losses)) != 2, "each worker has its own series")
    expect(on, "LeasesLost", 'job="web", fencelock_reason="max_hold"')


def test_dashboard_finds_durations_without_a_unit(tmp_path: Path) -> None:
    """Node's PrometheusExporter leaves `_seconds` out, and the dashboard must find that, too."""
    targets = [target for panel in dashboard()["panels"] for target in panel.get("targets", [])]
    tests = []
    for name in [f"fencelock_{kind}_duration" for kind in ("wait", "hold", "request")]:
        (query,) = [filled(target["expr"]) for target in targets if name in target["expr"]]
        series = [
            {"series": f'{name}_bucket{{le="{bound}"}}', "values": "0+1x60"}
            for bound in ("1", "+Inf")
        ]
        found = [{"labels": "{}", "value": 1}]
        test = {"expr": f"count({query})", "eval_time": "1m", "exp_samples": found}
        tests.append({"interval": "1s", "input_series": series, "promql_expr_test": [test]})
    (tmp_path / "units.yml").write_text(json.dumps({"tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "units.yml"], check=True)


def test_documented_jobs_are_missed_each_after_its_period(tmp_path: Path) -> None:
    (tmp_path / "jobs.yml").write_text(marked()[JOBS])
    query = 'count(ALERTS{alertname="FencelockJobMissing", alertstate="firing"}) or vector(0)'
    checks = [
        {"expr": query, "eval_time": at, "exp_samples": [{"labels": "{}", "value": count}]}
        for at, count in {"10m": 0, "20m": 1, "36h": 1, "37h": 2}.items()
    ]
    tests = {
        "rule_files": [str(SHIPPED / "rules.yml"), "jobs.yml"],
        "tests": [{"interval": "1m", "promql_expr_test": checks}],
    }
    (tmp_path / "tests.yml").write_text(json.dumps(tests))
    subprocess.run(["promtool", "test", "rules", tmp_path / "tests.yml"], check=True)


def empty_queries(on: Stack) -> list[str]:
    board = dashboard()
    queries = [target["expr"] for panel in board["panels"] for target in panel.get("targets", [])]
    for variable in board["templating"]["list"]:
        if found := re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]):
            queries.append(f"count by ({found[2]}) ({found[1]}) unless on ({found[2]}) vector(1)")
    return [query for query in queries if not on.query(query)]


def refusal(client: fencelock.Client) -> Exception | None:
    try:
        client.lock("cart-probe", group="carts").acquire().release()
    except fencelock.UnsupportedError as error:
        return error
    return None


def trouble(on: Stack, client: fencelock.Client, url: str, folder: Path) -> None:
    def job(name: str, lock: str, *command: str) -> list[str]:
        options = [f"--url={url}", f"--metrics={folder}/{name}.prom"]
        return [rust_program("fencelock"), "run", lock, *options, *command]

    subprocess.run(job("report", "report", "true"), check=True)
    assert client.every("cleanup", 1, lambda: None)
    (folder / "expected.prom").write_text(
        'fencelock_job_expected_period_seconds{fencelock_lock="cleanup"} 1\n'
        'fencelock_job_expected_period_seconds{fencelock_lock="never"} 1\n'
    )
    with (
        redis.Redis.from_url(url) as admin,
        running(*job("import", "import", "sleep", "3600")),
        client.lock("order-0", group="orders"),
        running(*job("audit", "order-0", "true")),
    ):
        expect(on, "LongWait", 'fencelock_lock="order-0", fencelock_group="orders"')
        expect(on, "AcquiresFail", 'fencelock_group="orders", fencelock_outcome="acquire_timeout"')
        expect(on, "LongHold", 'fencelock_lock="import"')
        expect(on, "PeriodicJobOverdue", 'fencelock_lock="cleanup"')
        expect(on, "JobMissing", 'fencelock_lock="never"')
        assert not firing(on, "JobMissing", 'fencelock_lock="cleanup"')
        expect(on, "JobHangs", 'fencelock_job="import"')
        expect(on, "JobWithoutSuccess", 'fencelock_job="report"')
        # A client that connects under this policy gets no lock, so no step here starts one.
        admin.config_set("maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
        expect(on, "ServerMayEvict")
        admin.config_set("maxmemory-policy", "noeviction")
        # A holder may have noticed the policy. Its client asks again only after a refused call.
        wait_until(lambda: refusal(client), "the client accepts the server again")
        assert subprocess.run(job("import", "import", "-n", "true")).returncode == 75
        lease = client.lock("cart-forced", group="carts").acquire()
        client.force_release(lease.name)
        expect(on, "LeasesLost", 'job="shop", fencelock_reason="refused"')
        stall(on, client, admin)
        wait_until(lambda: empty_queries(on), "each query of the dashboard has data")
        assert on.query("node_textfile_scrape_error == 0")


def test_each_alert_fires_and_each_query_has_data(tmp_path: Path) -> None:
    with contextlib.ExitStack() as backend:
        url = backend.enter_context(server())
        with stack(tmp_path, url) as on:
            wait_until(lambda: len(on.query("up == 1")) != 3, "Prometheus scrapes all targets")
            with service(on, url) as client:
                calm(on, client)
                trouble(on, client, url, tmp_path)
            documented_service(on, url)
            backend.close()
            expect(on, "ServerDown")
            assert not on.query("fencelock_server_held_locks")
            on.exporter.terminate()
            expect(on, "ExporterDown")
    assert fired == set(re.findall(r"alert: Fencelock(\w+)", quick_rules())), "an alert is untried"
