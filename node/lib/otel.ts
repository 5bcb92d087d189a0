/**
 * fencelock's metrics and spans for OpenTelemetry. It needs the package `@opentelemetry/api`.
 *
 * ```ts
 * new NodeSDK({ instrumentations: [new FencelockInstrumentation()] }).start();
 * ```
 *
 * @module fencelock/otel
 */

import {
    type BatchObservableCallback,
    createNoopMeter,
    type Meter,
    type MeterProvider,
    metrics,
    type Observable,
    type Span,
    SpanKind,
    SpanStatusCode,
    type TracerProvider,
    trace,
} from "@opentelemetry/api";
import { type AcquireMessage, setTracer } from "./api/diagnostics.js";
import type { Lease } from "./api/lease.js";
import { checkInstrumentation } from "./api/options.js";
import { warnOfObserverError } from "./engine/log.js";
import { flush, instruments, type Series, subscribe } from "./engine/measurements.js";

const SCOPE = "fencelock";
const VERSION: string = require("../package.json").version;

/** Options of a {@link FencelockInstrumentation}. */
export interface FencelockInstrumentationConfig {
    /** Whether recording starts at once. Default true. */
    enabled?: boolean;
    /** The provider for metrics. Default: the global provider, even if it is set later. */
    meterProvider?: MeterProvider | undefined;
    /** The provider for spans. Default: the global provider, even if it is set later. */
    tracerProvider?: TracerProvider | undefined;
}

/** The enabled instrumentation. There is at most one, as two would count everything twice. */
let active: FencelockInstrumentation | undefined;

/**
 * Records fencelock's measurements as metrics, and a span `fencelock.acquire` for each acquire.
 *
 * It works on its own, and in the `instrumentations` of `NodeSDK` and `registerInstrumentations`. Only one instance is enabled at a
 * time: enabling another disables the previous one.
 */
export class FencelockInstrumentation {
    /** The name of the instrumentation scope. */
    readonly instrumentationName: string = SCOPE;
    /** The version of the instrumentation scope, which is that of fencelock. */
    readonly instrumentationVersion: string = VERSION;

    #config: FencelockInstrumentationConfig = {};
    /** The provider that currently receives the metrics, and the function that stops recording to it. */
    #recording: { readonly provider: MeterProvider; readonly end: (() => void) | undefined } | undefined;
    #hasFailed = false;

    /** @throws {InvalidArgumentError} An option can't be used. */
    constructor(config: FencelockInstrumentationConfig = {}) {
        this.setConfig(config);
        if (config.enabled !== false) {
            this.enable();
        }
    }

    /** Starts recording. A second call does nothing. */
    enable(): void {
        if (active !== this) {
            active?.disable();
            active = this;
            setTracer((message) => this.#startSpan(message));
            this.#updateMeterProvider();
        }
    }

    /** Flushes the measurements so far, and stops recording. Spans that have started still end. */
    disable(): void {
        if (active === this) {
            active = undefined;
            setTracer(undefined);
            this.#updateMeterProvider();
        }
    }

    /** Returns the options, with `enabled` as it is now. */
    getConfig(): FencelockInstrumentationConfig {
        return { ...this.#config, enabled: active === this };
    }

    /**
     * Replaces the providers. Only the constructor looks at `enabled`.
     *
     * @throws {InvalidArgumentError} An option can't be used.
     */
    setConfig(config: FencelockInstrumentationConfig): void {
        checkInstrumentation(config);
        this.#config = { ...config };
        this.#updateMeterProvider();
    }

    /** Sets the provider for metrics. The global provider is ignored, as `registerInstrumentations` passes it by default. */
    setMeterProvider(meterProvider: MeterProvider): void {
        if (meterProvider === metrics.getMeterProvider() || isMeterPlaceholder(meterProvider)) {
            this.#updateMeterProvider();
        } else {
            this.setConfig({ ...this.#config, meterProvider });
        }
    }

    /** Sets the provider for spans. The global provider is ignored, as `registerInstrumentations` passes it by default. */
    setTracerProvider(tracerProvider: TracerProvider): void {
        if (tracerProvider !== trace.getTracerProvider() && !isTracerPlaceholder(tracerProvider)) {
            this.setConfig({ ...this.#config, tracerProvider });
        }
    }

    /** Switches to the current meter provider. The API has no proxy for a global one that is set later, so each acquire calls this. */
    #updateMeterProvider(): void {
        const provider = active === this ? (this.#config.meterProvider ?? metrics.getMeterProvider()) : undefined;
        if (provider !== this.#recording?.provider) {
            this.#recording?.end?.();
            this.#recording = undefined;
            if (provider !== undefined) {
                const meter = provider.getMeter(SCOPE, VERSION);
                this.#recording = { provider, end: meter === createNoopMeter() ? undefined : startRecording(meter) };
            }
        }
    }

    #startSpan(message: AcquireMessage): ((lease: Lease | null) => void) | undefined {
        const span = this.#catchErrors(() => {
            this.#updateMeterProvider();
            const tracer = (this.#config.tracerProvider ?? trace.getTracerProvider()).getTracer(SCOPE, VERSION);
            const attributes = { "fencelock.lock.name": message.lock.name, "fencelock.group": message.group };
            return tracer.startSpan("fencelock.acquire", { kind: SpanKind.CLIENT, attributes });
        });
        return span && ((lease) => this.#catchErrors(() => endSpan(span, message, lease)));
    }

    /** Catches and logs errors of OpenTelemetry, so that a failing span processor does not cost the caller its lease. */
    #catchErrors<T>(call: () => T): T | undefined {
        try {
            return call();
        } catch (error) {
            if (!this.#hasFailed) {
                this.#hasFailed = true;
                warnOfObserverError("OpenTelemetry", error);
            }
            return undefined;
        }
    }
}

/**
 * Whether a provider is the placeholder for a global one that is not set yet, which has one meter for all scopes. Comparing identity
 * would not work, as the API has had separate copies for ES modules and CommonJS since version 1.10.
 */
function isMeterPlaceholder(provider: MeterProvider): boolean {
    return provider.getMeter(SCOPE, VERSION) === provider.getMeter(SCOPE);
}

/** Whether a provider is the placeholder for a global one that is not set yet, in any copy of the API: a proxy without a target. */
function isTracerPlaceholder(provider: TracerProvider & { getDelegateTracer?(name: string): unknown }): boolean {
    return provider.getDelegateTracer !== undefined && provider.getDelegateTracer(SCOPE) === undefined;
}

function endSpan(span: Span, { outcome }: AcquireMessage, lease: Lease | null): void {
    span.setAttributes({ "fencelock.outcome": outcome });
    if (lease !== null) {
        span.setAttributes({ "fencelock.fence": lease.fence, "fencelock.wait.duration": lease.waited / 1000 });
    } else if (outcome !== "busy" && outcome !== "cancelled") {
        span.setAttributes({ "error.type": outcome }).setStatus({ code: SpanStatusCode.ERROR });
    }
    span.end();
}

/** Passes every measurement to a meter. Returns a function that stops the recording. */
function startRecording(meter: Meter): () => void {
    const recorders = new Map<string, (value: number, attributes: Series["attributes"]) => void>();
    const levels = new Map<string, Observable>();
    for (const { name, kind, unit, description, buckets } of instruments()) {
        if (kind === "level") {
            levels.set(name, meter.createObservableUpDownCounter(name, { unit, description }));
        } else if (kind === "counter") {
            const counter = meter.createCounter(name, { unit, description });
            recorders.set(name, counter.add.bind(counter));
        } else {
            const advice = { explicitBucketBoundaries: [...buckets] };
            const histogram = meter.createHistogram(name, { unit, description, advice });
            recorders.set(name, histogram.record.bind(histogram));
        }
    }
    let levelSeries: readonly Series[] = [];
    const unsubscribe = subscribe((all) => {
        levelSeries = all.filter(({ name }) => levels.has(name));
        for (const { name, attributes, values } of all) {
            const recorder = recorders.get(name);
            for (const value of values) {
                recorder?.(value, attributes);
            }
        }
    });
    // The SDK calls this before it reads the meter's other instruments, so flushing here brings all of them up to date.
    const observe: BatchObservableCallback = (result) => {
        flush();
        for (const { name, attributes, values } of levelSeries) {
            result.observe(levels.get(name) as Observable, values[0] as number, attributes);
        }
    };
    meter.addBatchObservableCallback(observe, [...levels.values()]);
    return () => {
        unsubscribe();
        meter.removeBatchObservableCallback(observe, [...levels.values()]);
    };
}
