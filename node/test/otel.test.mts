// Tests `fencelock/otel` with OpenTelemetry's SDK.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { type TestContext, test } from "node:test";
import { context, metrics, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { registerInstrumentations } from "@opentelemetry/instrumentation";
import {
    AggregationTemporality,
    type Histogram,
    InMemoryMetricExporter,
    MeterProvider,
    PeriodicExportingMetricReader,
} from "@opentelemetry/sdk-metrics";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { connect, DistributedLock, LockLostError, type LogRecord, setLog, WouldDeadlockError } from "fencelock";
import { FencelockInstrumentation } from "fencelock/otel";
import { client, eventually, LONG_WAIT, memory, run, serve, server } from "./server.mjs";

serve();
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());

function sdk(t: TestContext) {
    const [exported, spans] = [
        new InMemoryMetricExporter(AggregationTemporality.CUMULATIVE),
        new InMemorySpanExporter(),
    ];
    const reader = new PeriodicExportingMetricReader({ exporter: exported, exportIntervalMillis: 3_600_000 });
    const meterProvider = new MeterProvider({ readers: [reader] });
    const tracerProvider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter: spans })] });
    t.after(() => meterProvider.shutdown());
    const scope = () => exported.getMetrics().at(-1)?.scopeMetrics[0];
    /** Returns a metric's value for a group in the last export. */
    const last = (name: string, group: string) => {
        const points = scope()?.metrics.find(({ descriptor }) => descriptor.name === name)?.dataPoints ?? [];
        return points.find(({ attributes }) => attributes["fencelock.group"] === group)?.value;
    };
    const value = (name: string, group: string) => meterProvider.forceFlush().then(() => last(name, group));
    return { providers: { meterProvider, tracerProvider }, spans: () => spans.getFinishedSpans(), scope, last, value };
}

function instrumented(t: TestContext) {
    const made = sdk(t);
    const instrumentation = new FencelockInstrumentation(made.providers);
    t.after(() => instrumentation.disable());
    return { ...made, instrumentation };
}

const section = (group: string) => client.lock(group, { group }).using(() => undefined);

test("every export has current values, including the last one at shutdown", async (t) => {
    const { providers, scope, last, value, instrumentation } = instrumented(t);
    const lease = await client.lock("a", { group: "a" }).acquire();
    assert.deepEqual([await value("fencelock.lease.active", "a"), last("fencelock.acquires", "a")], [1, 1]);
    assert.deepEqual([last("fencelock.losses", "a"), scope()?.scope.name], [0, "fencelock"]);
    assert.match(instrumentation.instrumentationVersion, /^\d+\.\d+\.\d+/);
    assert.equal(scope()?.scope.version, instrumentation.instrumentationVersion);
    await lease.release();
    await providers.meterProvider.shutdown();
    const { count, buckets } = last("fencelock.hold.duration", "a") as Histogram;
    assert.deepEqual([count, buckets.boundaries[0], last("fencelock.lease.active", "a")], [1, 0.0001, 0]);
});

test("a span covers the wait, is a child of the caller's span, and is not the parent of the body", async (t) => {
    const { providers, spans } = instrumented(t);
    const holder = await client.lock("b").acquire();
    const done = providers.tracerProvider
        .getTracer("shop")
        .startActiveSpan("request", (request) =>
            client.lock("b", { group: "orders" }).using((lease) => ({ request, lease, active: trace.getActiveSpan() })),
        );
    await eventually(async () => (await client.inspect("b")).waiters > 0, "the waiter");
    await holder.release();
    const { request, lease, active } = await done;
    const span = spans()[1];
    assert.ok(span && active === request && lease.waited > 0);
    assert.deepEqual(
        [span.name, span.kind, span.parentSpanContext?.spanId, span.status.code],
        ["fencelock.acquire", SpanKind.CLIENT, request.spanContext().spanId, SpanStatusCode.UNSET],
    );
    assert.deepEqual(span.attributes, {
        "fencelock.lock.name": "b",
        "fencelock.group": "orders",
        "fencelock.outcome": "acquired",
        "fencelock.fence": lease.fence,
        "fencelock.wait.duration": lease.waited / 1000,
    });
    assert.ok(span.duration[0] * 1e3 + span.duration[1] / 1e6 >= lease.waited);
});

test("each way to acquire has one span", async (t) => {
    const { spans } = instrumented(t);
    await (await client.lock("try").tryAcquire())?.release();
    await client.lockAll([client.lock("z"), client.lock("y")]).using(() => undefined);
    await client.once("job", "1", () => undefined);
    await (await client.election("lead").campaign()).release();
    const simple = new DistributedLock("simple", { client });
    await simple.acquire();
    await simple.release();
    const shared = client.lock("shared", { shared: true });
    await shared.using(() => shared.using(() => undefined));
    const hot = client.lock("hot", { linger: 1000 });
    await (await hot.acquire()).release();
    await (await hot.acquire()).release();
    const names = spans().map(({ attributes }) => attributes["fencelock.lock.name"]);
    assert.deepEqual(names, ["try", "z", "job@1", "lead", "simple", "shared", "shared", "hot", "hot"]);
});

test("the spans of busy and cancelled acquires have no error status", async (t) => {
    const [lock, closed] = [memory.lock("c"), await connect(server.url)];
    await closed.close();
    const lease = await lock.acquire();
    const { spans } = instrumented(t);
    await lock.tryAcquire();
    await assert.rejects(lock.acquire({ timeout: 0 }));
    await assert.rejects(lock.acquire({ signal: AbortSignal.timeout(5) }));
    await assert.rejects(lock.acquire({ signal: AbortSignal.abort(new LockLostError("", { reason: "expired" })) }));
    await assert.rejects(lock.acquire({ timeout: 5 }));
    await assert.rejects(closed.lock("c").acquire());
    await lease.release();
    const ends = spans().map(({ attributes: all, status }) => [
        all["fencelock.outcome"],
        all["error.type"],
        status.code,
    ]);
    assert.deepEqual(ends, [
        ...["busy", "busy", "cancelled", "cancelled"].map((outcome) => [outcome, undefined, SpanStatusCode.UNSET]),
        ...["acquire_timeout", "closed"].map((outcome) => [outcome, outcome, SpanStatusCode.ERROR]),
    ]);
});

test("a deadlock is still found, and an error still shows its caller", async (t) => {
    const { spans } = instrumented(t);
    const lock = client.lock("d");
    await lock.using(async function theCaller() {
        try {
            await lock.using({ timeout: LONG_WAIT }, () => undefined);
            assert.fail("the lock is not reentrant");
        } catch (error) {
            assert.ok(error instanceof WouldDeadlockError, String(error));
            assert.match(error.stack ?? "", /theCaller/);
        }
    });
    assert.equal(spans()[1]?.attributes["error.type"], "would_deadlock");
});

test("two instrumentations count once, and disable stops the recording", async (t) => {
    const { providers, spans, value, instrumentation: first } = instrumented(t);
    const second = new FencelockInstrumentation(providers);
    second.enable();
    first.disable();
    await section("e");
    second.disable();
    await section("e");
    assert.deepEqual([await value("fencelock.acquires", "e"), spans().length], [1, 1]);
    first.enable();
    await section("e");
    assert.deepEqual([await value("fencelock.acquires", "e"), spans().length], [2, 2]);
});

test("registerInstrumentations works before the global providers are set", async (t) => {
    const listeners = process.listenerCount("exit");
    t.after(registerInstrumentations({ instrumentations: [new FencelockInstrumentation({ enabled: false })] }));
    await section("f");
    assert.equal(process.listenerCount("exit"), listeners, "nothing is measured for no provider");
    const { providers, spans, value } = sdk(t);
    metrics.setGlobalMeterProvider(providers.meterProvider);
    trace.setGlobalTracerProvider(providers.tracerProvider);
    t.after(() => [metrics.disable(), trace.disable()]);
    await section("f");
    assert.deepEqual([await value("fencelock.acquires", "f"), spans().length], [1, 1]);
});

test("the placeholder from another copy of the API is replaced by the global provider", async (t) => {
    const require = createRequire(import.meta.url);
    for (const file of Object.keys(require.cache).filter((name) => name.includes("@opentelemetry/api/"))) {
        delete require.cache[file];
    }
    const meterProvider = require("@opentelemetry/api").metrics.getMeterProvider();
    assert.notEqual(meterProvider, metrics.getMeterProvider());
    t.after(registerInstrumentations({ instrumentations: [new FencelockInstrumentation()], meterProvider }));
    const { providers, value } = sdk(t);
    metrics.setGlobalMeterProvider(providers.meterProvider);
    t.after(() => metrics.disable());
    await section("i");
    assert.equal(await value("fencelock.acquires", "i"), 1);
});

test("registerInstrumentations passes on its providers", async (t) => {
    const { providers, spans, value } = sdk(t);
    t.after(registerInstrumentations({ instrumentations: [new FencelockInstrumentation()], ...providers }));
    await section("g");
    assert.deepEqual([await value("fencelock.acquires", "g"), spans().length], [1, 1]);
});

test("a span processor that throws does not fail the acquire", async (t) => {
    const records: LogRecord[] = [];
    setLog((record) => records.push(record));
    t.after(() => setLog(undefined));
    const broken = new SimpleSpanProcessor({ exporter: new InMemorySpanExporter() });
    broken.onEnd = () => assert.fail("a typo");
    const tracerProvider = new TracerProvider({ spanProcessors: [broken] });
    t.after(registerInstrumentations({ instrumentations: [new FencelockInstrumentation({ tracerProvider })] }));
    await section("h");
    await section("h");
    assert.deepEqual(
        records.map(({ message }) => /OpenTelemetry has thrown.*a typo/.test(message)),
        [true],
    );
});

test("wrong options are refused", () => {
    assert.throws(() => new FencelockInstrumentation({ meterProvider: {} as never }), /meterProvider has no getMeter/);
    assert.throws(() => new FencelockInstrumentation({ meter: 5 } as never), /no option "meter"/);
});

test("only fencelock/otel loads OpenTelemetry", async () => {
    const program = `import { createRequire } from "node:module";
        const require = createRequire(process.cwd() + "/a.js");
        const isLoaded = () => Object.keys(require.cache).some((file) => file.includes("@opentelemetry"));
        require("fencelock");
        console.log(isLoaded(), typeof require("fencelock/otel").FencelockInstrumentation, isLoaded());`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "false function true\n", errors);
});
