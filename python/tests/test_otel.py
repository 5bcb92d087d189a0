"""Metrics and spans, as OpenTelemetry's SDK receives them."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import ReadableSpan, SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode, get_current_span

import fencelock
from conftest import HANG_LIMIT, Program, eventually
from fencelock import otel

pytestmark = pytest.mark.file


class Sdk:
    """Providers that keep everything in memory."""

    def __init__(self) -> None:
        self.reader, self.exporter = InMemoryMetricReader(), InMemorySpanExporter()
        self.meters = MeterProvider([self.reader], shutdown_on_exit=False)
        self.tracers = TracerProvider(shutdown_on_exit=False)
        self.tracers.add_span_processor(SimpleSpanProcessor(self.exporter))

    def instrument(self) -> None:
        otel.instrument(self.meters, self.tracers)

    def points(self, name: str, group: str) -> list[Any]:
        data = self.reader.get_metrics_data()
        return [
            point
            for resource in (data.resource_metrics if data else [])
            for scope in resource.scope_metrics
            if (scope.scope.name, scope.scope.version) == ("fencelock", fencelock.__version__)
            for metric in scope.metrics
            if metric.name == f"fencelock.{name}"
            for point in metric.data.data_points
            if (point.attributes or {})["fencelock.group"] == group
        ]

    def values(self, name: str, group: str) -> list[float]:
        return [point.value for point in self.points(name, group)]

    def outcomes(self) -> list[tuple[object, object]]:
        """Returns the outcome and the error type of each finished span, and clears the spans."""
        found: list[tuple[object, object]] = []
        for span in self.exporter.get_finished_spans():
            attributes = span.attributes or {}
            assert (span.status.status_code == StatusCode.ERROR) == ("error.type" in attributes)
            found.append((attributes["fencelock.outcome"], attributes.get("error.type")))
        self.exporter.clear()
        return found

    def counted(self, group: str) -> dict[str, int]:
        points = self.points("acquires", group)
        return {point.attributes["fencelock.outcome"]: point.value for point in points}


@pytest.fixture
def sdk() -> Iterator[Sdk]:
    sdk = Sdk()
    sdk.instrument()
    yield sdk
    otel.uninstrument()


ACQUIRED, BUSY, CANCELLED = ("acquired", None), ("busy", None), ("cancelled", None)
TIMEOUT = ("acquire_timeout", "acquire_timeout")


def test_a_collection_has_current_values(client: fencelock.Client, name: str, sdk: Sdk) -> None:
    with client.lock(name, group="current"):
        assert sdk.values("lease.active", "current") == [1]
    with sdk.tracers.get_tracer("test").start_as_current_span("another request"):
        (held,) = sdk.points("hold.duration", "current")
    buckets = fencelock.measurements.INSTRUMENTS["fencelock.hold.duration"].buckets
    assert (held.count, tuple(held.explicit_bounds), held.exemplars) == (1, buckets, [])
    assert sdk.values("lease.active", "current") == [0]
    assert sdk.values("losses", "current") == [0] * 6


def test_a_span_is_a_child_and_no_parent(client: fencelock.Client, name: str, sdk: Sdk) -> None:
    with sdk.tracers.get_tracer("test").start_as_current_span("request") as request:
        with client.lock(name, group="spans") as lease:
            assert get_current_span() is request
            (span,) = sdk.exporter.get_finished_spans()
    assert (span.name, span.kind) == ("fencelock.acquire", SpanKind.CLIENT)
    assert span.parent == request.get_span_context()
    assert span.attributes == {
        "fencelock.lock.name": name,
        "fencelock.group": "spans",
        "fencelock.outcome": "acquired",
        "fencelock.fence": lease.fence,
        "fencelock.wait.duration": 0,
    }


def test_each_blocking_acquire_has_one_span(client: fencelock.Client, name: str, sdk: Sdk) -> None:
    lock = client.lock(name, group="blocking")
    with client.lock_all([lock, client.lock(name + "2")]):
        assert lock.try_acquire() is None
        with pytest.raises(fencelock.AcquireTimeoutError):
            lock.acquire(timeout=0)
    lease = lock.acquire()
    with pytest.raises(fencelock.AcquireTimeoutError):
        lock.acquire(timeout=0.2)
    lease.release()
    assert sdk.outcomes() == [ACQUIRED, BUSY, BUSY, ACQUIRED, TIMEOUT]
    assert sdk.counted("blocking") == {"acquired": 2, "busy": 2, "acquire_timeout": 1}
    client.once(name, "1", lambda: None)
    client.election(name).campaign().release()
    with fencelock.DistributedLock(name):
        pass
    with client.lock(name, shared=True), client.lock(name, shared=True):
        pass
    assert sdk.outcomes() == [ACQUIRED] * 5
    client.close()
    with pytest.raises(fencelock.ClosedError):
        lock.acquire()
    assert sdk.outcomes() == [("closed", "closed")]


def test_each_acquire_of_asyncio_has_one_span(url: str, name: str, sdk: Sdk) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lock = client.lock(name, group="asyncio")
            lease = await lock.acquire()
            assert await lock.try_acquire(within=HANG_LIMIT) is None
            for limit in (0, 0.2):
                with pytest.raises(fencelock.AcquireTimeoutError):
                    await lock.acquire(limit)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(lock.acquire(), 0.05)
            await lease.release()
            assert sdk.outcomes() == [ACQUIRED, BUSY, BUSY, TIMEOUT, CANCELLED]
            lingering = client.lock(name, linger=1)
            for _ in range(3):
                async with lingering:
                    pass
            async with client.lock_all([client.lock(name + "2"), client.lock(name + "3")]):
                pass
            await client.once(name, "1", lambda: None)
            assert sdk.outcomes() == [ACQUIRED] * 5

    asyncio.run(main())
    assert sdk.counted("asyncio") == {
        "acquired": 1,
        "busy": 2,
        "acquire_timeout": 1,
        "cancelled": 1,
    }


def test_a_span_covers_the_wait(client: fencelock.Client, name: str, sdk: Sdk) -> None:
    with ThreadPoolExecutor() as pool, client.lock(name):
        waiting = pool.submit(client.lock(name).acquire)
        eventually(lambda: client.inspect(name).waiters, "the wait")
    second = waiting.result()
    second.release()
    span = sdk.exporter.get_finished_spans()[1]
    assert (span.attributes or {})["fencelock.wait.duration"] == second.waited
    assert 0 < second.waited <= ((span.end_time or 0) - (span.start_time or 0)) / 1e9


def test_an_interrupted_export_leaves_no_lock_behind(
    client: fencelock.Client, name: str, sdk: Sdk
) -> None:
    class Interrupted(SpanProcessor):
        def on_end(self, span: ReadableSpan) -> None:
            raise KeyboardInterrupt

    sdk.tracers.add_span_processor(Interrupted())
    # The traceback keeps the lease from being collected.
    with pytest.raises(KeyboardInterrupt) as kept:
        client.lock(name).acquire()
    eventually(lambda: kept and not client.inspect(name).holders, "the release")


def test_instrument_can_be_repeated_moved_and_undone(
    client: fencelock.Client, name: str, sdk: Sdk
) -> None:
    lock, other = client.lock(name, group="again"), Sdk()
    sdk.instrument()
    with lock:
        assert sdk.values("lease.active", "again") == [1]
    otel.uninstrument()
    otel.uninstrument()
    lock.acquire().release()
    sdk.instrument()
    with lock:
        assert sdk.values("lease.active", "again") == [1]
        other.instrument()
        assert sdk.values("lease.active", "again") == []
        assert other.values("lease.active", "again") == [1]
    lock.acquire().release()
    assert (sdk.outcomes(), other.outcomes()) == ([ACQUIRED] * 2, [ACQUIRED])
    assert (sdk.counted("again"), other.counted("again")) == ({"acquired": 2}, {"acquired": 1})


def test_swapped_providers_are_refused(sdk: Sdk) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match="meter_provider is of type Tracer"):
        otel.instrument(sdk.tracers, sdk.meters)  # type: ignore[arg-type]


LATE_PROVIDERS = """
import sys
import fencelock
from opentelemetry import metrics, trace
from opentelemetry.sdk.metrics import MeterProvider, export
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor

def sums(data):
    found = data.resource_metrics[0].scope_metrics[0].metrics
    return "".join(
        f"{metric.name} {[point.value for point in metric.data.data_points]}\\n"
        for metric in sorted(found, key=lambda metric: metric.name)
        if metric.name in ("fencelock.acquires", "fencelock.lease.active", "fencelock.losses")
    )

fencelock.otel.instrument()
lock = fencelock.connect().lock(sys.argv[1])
lock.acquire().release()
fencelock.measurements.flush()

reader = export.PeriodicExportingMetricReader(export.ConsoleMetricExporter(formatter=sums), 1e6)
metrics.set_meter_provider(MeterProvider([reader]))
tracers = TracerProvider()
exporter = ConsoleSpanExporter(formatter=lambda span: span.name + "\\n")
tracers.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(tracers)
lease = lock.acquire()
"""


def test_late_providers_get_a_current_export_at_the_exit(program: Callable[[str], Program]) -> None:
    lines = ["acquire", "acquires [1]", "lease.active [1]", f"losses {[0] * 6}"]
    assert program(LATE_PROVIDERS).end() == (0, "".join(f"fencelock.{line}\n" for line in lines))


def test_a_missing_package_is_named(program: Callable[[str], Program]) -> None:
    code = "import sys\nsys.modules['opentelemetry'] = None\nimport fencelock.otel"
    assert "pip install opentelemetry-api" in program(code).end()[1].splitlines()[-1]


UNINSTRUMENTED = """
import fencelock
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider, export

tracers = TracerProvider()
tracers.add_span_processor(export.SimpleSpanProcessor(export.ConsoleSpanExporter()))
trace.set_tracer_provider(tracers)
fencelock.connect("memory:").lock("a").acquire().release()
"""


@pytest.mark.unix("the launcher of another package")
def test_opentelemetry_instrument_finds_the_entry_point() -> None:
    launcher = Path(sys.executable).with_name("opentelemetry-instrument")
    done = subprocess.run(
        [launcher, sys.executable, "-c", UNINSTRUMENTED],
        env={name: text for name, text in os.environ.items() if not name.startswith("OTEL_")},
        capture_output=True,
        text=True,
        timeout=HANG_LIMIT,
    )
    assert '"name": "fencelock.acquire"' in done.stdout, done.stderr
