// Takes a lock through each part of the package that uses a peer dependency.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { MeterProvider, MetricReader } from "@opentelemetry/sdk-metrics";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { connect } from "fencelock";
import { FencelockInstrumentation } from "fencelock/otel";
import Redlock from "fencelock/redlock4";

class Reader extends MetricReader {
    protected async onForceFlush(): Promise<void> {}
    protected async onShutdown(): Promise<void> {}
}

const reader = new Reader();
const exporter = new InMemorySpanExporter();
new FencelockInstrumentation({
    meterProvider: new MeterProvider({ readers: [reader] }),
    tracerProvider: new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
});
const client = await connect("memory:");
const fence = await client.lock("invoice-17").using(async (lease) => lease.fence);

const { resourceMetrics } = await reader.collect();
const names = resourceMetrics.scopeMetrics.flatMap(({ metrics }) => metrics.map(({ descriptor }) => descriptor.name));
assert.ok(names.includes("fencelock.acquire.duration"), names.join());
assert.equal(exporter.getFinishedSpans()[0]?.attributes["fencelock.fence"], fence);

const Bluebird = createRequire(import.meta.url)("bluebird");
const holders = async (): Promise<number> => (await client.inspect("invoice-18")).holders.length;
assert.equal(await Bluebird.using(new Redlock([client]).disposer("invoice-18", 60_000), holders), 1);
assert.equal(await holders(), 0);
await client.close();
