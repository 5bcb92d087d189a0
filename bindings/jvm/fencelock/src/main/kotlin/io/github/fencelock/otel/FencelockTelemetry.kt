package io.github.fencelock.otel

import io.github.fencelock.FencelockException
import io.github.fencelock.Instrument
import io.github.fencelock.InstrumentKind
import io.github.fencelock.LibrarySpan
import io.github.fencelock.Measurements
import io.github.fencelock.SPAN_NAME
import io.github.fencelock.Series
import io.github.fencelock.SpanSource
import io.github.fencelock.Spans
import io.github.fencelock.Subscription
import io.github.fencelock.checkPlatform
import io.github.fencelock.generated.libraryVersion
import io.opentelemetry.api.GlobalOpenTelemetry
import io.opentelemetry.api.OpenTelemetry
import io.opentelemetry.api.common.Attributes
import io.opentelemetry.api.metrics.Meter
import io.opentelemetry.api.metrics.MeterProvider
import io.opentelemetry.api.trace.Span
import io.opentelemetry.api.trace.SpanKind
import io.opentelemetry.api.trace.StatusCode
import io.opentelemetry.api.trace.Tracer
import io.opentelemetry.api.trace.TracerProvider
import io.opentelemetry.context.Context
import java.util.concurrent.ConcurrentHashMap

private const val SCOPE = "fencelock"

/** Metrics and spans for OpenTelemetry. It needs `io.opentelemetry:opentelemetry-api`, 1.32 or later. */
public object FencelockTelemetry {
    private var installed: List<Subscription> = emptyList()

    /**
     * Reports the metrics of all clients, and a span for each acquire, until the result is closed. A further call
     * replaces the earlier one.
     *
     * @param openTelemetry By default the global one, which the Java agent or the SDK must have set before.
     */
    @JvmStatic
    @JvmOverloads
    public fun install(openTelemetry: OpenTelemetry = GlobalOpenTelemetry.get()): Subscription =
        install(openTelemetry.meterProvider, openTelemetry.tracerProvider)

    /** Installs with these providers. Null leaves out the metrics or the spans. */
    @JvmStatic
    @Synchronized
    public fun install(meters: MeterProvider?, tracers: TracerProvider?): Subscription {
        checkPlatform()
        installed.forEach(Subscription::close)
        val version = libraryVersion()
        val parts = listOfNotNull(
            meters?.let { Metrics(it.meterBuilder(SCOPE).setInstrumentationVersion(version).build()) },
            tracers?.let { Spans.use(Traces(it.get(SCOPE, version))) },
        )
        installed = parts
        return Subscription { parts.forEach(Subscription::close) }
    }
}

private fun attributes(texts: Map<String, String>): Attributes =
    Attributes.builder().apply { texts.forEach { (name, text) -> put(name, text) } }.build()

private class Metrics(private val meter: Meter) : Subscription {
    private val latestLevels = ConcurrentHashMap<Pair<Instrument, Attributes>, Long>()
    private val recorders = Measurements.instruments.associateWith(::recorder)
    private val levels = Measurements.instruments.filter { it.kind == InstrumentKind.LEVEL }.associateWith {
        meter.upDownCounterBuilder(it.name).setUnit(it.unit).setDescription(it.description).buildObserver()
    }
    private val subscription = Measurements.subscribe { taken -> taken.forEach(::record) }
    private val observers = levels.values.toList()

    // The SDK runs callbacks before it collects anything, so the flush makes counters and histograms current, too.
    private var callback: AutoCloseable? =
        meter.batchCallback(::observe, observers.first(), *observers.drop(1).toTypedArray())

    /** Returns the function that records a value. It uses the root context, so that no span becomes an exemplar. */
    private fun recorder(instrument: Instrument): (Double, Attributes) -> Unit = with(instrument) {
        when (kind) {
            InstrumentKind.COUNTER -> {
                val counter = meter.counterBuilder(name).setUnit(unit).setDescription(description).build()
                return { value, attributes -> counter.add(value.toLong(), attributes, Context.root()) }
            }

            InstrumentKind.HISTOGRAM -> {
                val histogram = meter.histogramBuilder(name).setUnit(unit).setDescription(description)
                    .setExplicitBucketBoundariesAdvice(buckets).build()
                return { value, attributes -> histogram.record(value, attributes, Context.root()) }
            }

            InstrumentKind.LEVEL -> return { value, attributes ->
                latestLevels[instrument to attributes] = value.toLong()
            }
        }
    }

    private fun record(series: Series) {
        val (record, attributes) = recorders.getValue(series.instrument) to attributes(series.attributes)
        series.values.forEach { record(it, attributes) }
    }

    private fun observe() {
        Measurements.flush()
        latestLevels.forEach { (level, attributes), value -> levels.getValue(level).record(value, attributes) }
    }

    @Synchronized
    override fun close() {
        subscription.close()
        // The SDK warns of a callback that is closed twice.
        callback?.close()
        callback = null
    }
}

private class Traces(private val tracer: Tracer) : SpanSource {
    override fun begin(attributes: Map<String, String>): LibrarySpan {
        val builder = tracer.spanBuilder(SPAN_NAME).setSpanKind(SpanKind.CLIENT)
        return OtelSpan(builder.setAllAttributes(attributes(attributes)).startSpan())
    }
}

private class OtelSpan(private val span: Span) : LibrarySpan {
    override fun set(name: String, text: String) {
        span.setAttribute(name, text)
    }

    override fun set(name: String, number: Long) {
        span.setAttribute(name, number)
    }

    override fun set(name: String, number: Double) {
        span.setAttribute(name, number)
    }

    override fun fail(failure: FencelockException) {
        span.setStatus(StatusCode.ERROR, failure.message.orEmpty())
    }

    override fun end() = span.end()
}
