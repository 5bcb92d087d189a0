"""Takes a lock under trio, and checks that OpenTelemetry gets its span and its metrics."""

from importlib.metadata import version

import fencelock.aio
import fencelock.otel
import trio
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter


async def take_lock() -> int:
    async with fencelock.aio.connect("memory:") as client, client.lock("invoice-17") as lease:
        return lease.fence


reader, exporter, tracers = InMemoryMetricReader(), InMemorySpanExporter(), TracerProvider()
tracers.add_span_processor(SimpleSpanProcessor(exporter))
fencelock.otel.instrument(MeterProvider([reader]), tracers)
fence = trio.run(take_lock)

(span,) = exporter.get_finished_spans()
assert span.attributes and span.attributes["fencelock.fence"] == fence, span.attributes
data = reader.get_metrics_data()
assert data, "there are no metrics"
names = [metric.name for metric in data.resource_metrics[0].scope_metrics[0].metrics]
assert "fencelock.acquire.duration" in names, names
print(", ".join(f"{name} {version(name)}" for name in ("opentelemetry-api", "trio")))
