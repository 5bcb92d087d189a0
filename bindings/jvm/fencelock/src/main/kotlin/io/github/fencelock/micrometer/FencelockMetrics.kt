package io.github.fencelock.micrometer

import io.github.fencelock.InstrumentKind
import io.github.fencelock.Measurements
import io.github.fencelock.Series
import io.github.fencelock.Subscription
import io.micrometer.core.instrument.Counter
import io.micrometer.core.instrument.DistributionSummary
import io.micrometer.core.instrument.Gauge
import io.micrometer.core.instrument.MeterRegistry
import io.micrometer.core.instrument.Tag
import io.micrometer.core.instrument.Timer
import io.micrometer.core.instrument.binder.MeterBinder
import java.time.Duration
import java.util.IdentityHashMap
import java.util.concurrent.TimeUnit.NANOSECONDS
import java.util.concurrent.atomic.AtomicLong
import java.util.function.DoubleConsumer
import kotlin.math.roundToLong

/** The registries that are bound. A second binder for one of them would count everything twice. */
private val boundRegistries = IdentityHashMap<MeterRegistry, Meters>()

/**
 * The metrics of all clients for Micrometer, at most a second old. It needs `io.micrometer:micrometer-core`. Spring
 * Boot binds and closes it as a bean.
 *
 * Times are timers, with fencelock's buckets as service level objectives. `fencelock.renewal.margin` is in percent, as
 * Micrometer rounds a value up to a whole number before it chooses the bucket.
 */
public class FencelockMetrics :
    MeterBinder,
    AutoCloseable {
    /** Reports to this registry from now on. It does nothing if a binder reports there already. */
    override fun bindTo(registry: MeterRegistry) {
        synchronized(boundRegistries) { boundRegistries.getOrPut(registry) { Meters(registry, this) } }
    }

    /** Flushes the last measurements, stops reporting and removes the gauges. */
    override fun close() {
        synchronized(boundRegistries) {
            boundRegistries.values
                .filter { it.binder === this }
                .forEach { boundRegistries.remove(it.registry)?.close() }
        }
    }
}

private class Meters(val registry: MeterRegistry, val binder: FencelockMetrics) : Subscription {
    private val recorders = HashMap<Pair<String, Map<String, String>>, DoubleConsumer>()
    private val gauges = ArrayList<Gauge>()
    private val subscription = Measurements.subscribe { taken -> taken.forEach(::record) }

    private fun record(series: Series) {
        val recorder = recorders.getOrPut(series.instrument.name to series.attributes) { register(series) }
        series.values.forEach(recorder::accept)
    }

    /** Registers the meter of a series. Counters and gauges get no unit, as Prometheus would append it to the name. */
    private fun register(series: Series): DoubleConsumer = with(series.instrument) {
        val tags = series.attributes.map { (name, text) -> Tag.of(name, text) }
        when {
            kind == InstrumentKind.COUNTER -> {
                val counter = Counter.builder(name).description(description).tags(tags).register(registry)
                DoubleConsumer(counter::increment)
            }

            kind == InstrumentKind.LEVEL -> {
                val level = AtomicLong()
                gauges += Gauge.builder(name, level::get).description(description).tags(tags).register(registry)
                DoubleConsumer { level.set(it.toLong()) }
            }

            unit == "s" -> {
                val timer = Timer.builder(name).description(description).tags(tags)
                    .serviceLevelObjectives(*buckets.map { Duration.ofNanos(secondsToNanos(it)) }.toTypedArray())
                    .register(registry)
                DoubleConsumer { timer.record(secondsToNanos(it), NANOSECONDS) }
            }

            else -> {
                val summary = DistributionSummary.builder(name).description(description).tags(tags).baseUnit("percent")
                    .serviceLevelObjectives(*buckets.map { Math.rint(it * 100) }.toDoubleArray())
                    .register(registry)
                DoubleConsumer { summary.record(it * 100) }
            }
        }
    }

    private fun secondsToNanos(seconds: Double) = (seconds * 1e9).roundToLong()

    override fun close() {
        subscription.close()
        gauges.forEach(registry::remove)
    }
}
