package io.github.fencelock

import io.github.fencelock.generated.keepMeasurements
import io.github.fencelock.generated.listInstruments
import io.github.fencelock.generated.takeMeasurements
import java.util.Collections
import java.util.concurrent.CopyOnWriteArrayList
import java.util.concurrent.Executors
import java.util.concurrent.TimeUnit.SECONDS
import java.util.concurrent.locks.ReentrantLock
import java.util.function.Consumer
import kotlin.concurrent.withLock

/** A metric that fencelock measures. */
public class Instrument internal constructor(
    /** Its name by OpenTelemetry's conventions, such as `fencelock.wait.duration`. */
    public val name: String,
    /** How its values add up. */
    public val kind: InstrumentKind,
    /** The unit in OpenTelemetry's notation: `s`, `1` for a ratio, or the counted thing in braces. */
    public val unit: String,
    /** Explains the metric in one sentence. */
    public val description: String,
    /** The upper bounds of the buckets that suit a histogram, in its unit; empty for other kinds. */
    public val buckets: List<Double>,
) {
    override fun toString(): String = name
}

/** How the values of an [Instrument] add up. */
public enum class InstrumentKind {
    /** A total that only grows. A series has one value: the growth since the last collection, which may be 0. */
    COUNTER,

    /** A number that rises and falls. A series is in every collection, and has one value: the current level. */
    LEVEL,

    /** A distribution. A series has the values since the last collection, or a random sample of 2,000. */
    HISTOGRAM,
}

/** The values of one instrument for one set of attributes. */
public class Series internal constructor(
    /** The metric that the values belong to. */
    public val instrument: Instrument,
    /** The attributes by their names, such as `fencelock.group`. */
    public val attributes: Map<String, String>,
    /** The values, in the instrument's unit. [InstrumentKind] says what they mean. */
    public val values: List<Double>,
) {
    override fun toString(): String = "$instrument$attributes $values"
}

/** A registration of a listener or a tracer, which [close] ends. A second [close] does nothing. */
public fun interface Subscription : AutoCloseable {
    override fun close()
}

/**
 * The measurements of all clients in this process, for any metrics library. Nothing is measured without a subscriber.
 * `FencelockMetrics` subscribes for Micrometer, and `FencelockTelemetry` for OpenTelemetry.
 */
public object Measurements {
    /** Held while listeners run, so that they receive the values of a level in order. */
    private val lock = ReentrantLock()
    private val listeners = CopyOnWriteArrayList<Listener>()
    private var collector: Collector? = null

    /** The counters that were reported as 0. They are replayed to new listeners, or Prometheus misses an increase. */
    private val zeroCounters = LinkedHashMap<Pair<Instrument, Map<String, String>>, Series>()

    /** Every metric that fencelock can measure. */
    @JvmStatic
    public val instruments: List<Instrument> by lazy {
        checkPlatform()
        listInstruments().map {
            val kind = InstrumentKind.valueOf(it.kind.uppercase())
            Instrument(it.name, kind, it.unit, it.description, Collections.unmodifiableList(it.buckets))
        }.let(Collections::unmodifiableList)
    }

    /**
     * Passes the collected series to a listener: every second, at [flush], at the end of the subscription and at a
     * normal exit. Calls come one at a time. The listener's first exception is logged.
     *
     * Leases and waits that began before the first subscription are not counted.
     */
    @JvmStatic
    public fun subscribe(listener: Consumer<List<Series>>): Subscription = lock.withLock {
        flush()
        val added = Listener(listener)
        if (collector == null) collector = Collector(instruments)
        listeners += added
        if (zeroCounters.isNotEmpty()) added.deliver(zeroCounters.values.toList())
        Subscription { unsubscribe(added) }
    }

    /** Passes all pending measurements to the listeners now. Within a listener, it does nothing. */
    @JvmStatic
    public fun flush(): Unit = lock.withLock {
        if (listeners.any { it.isRunning }) return
        val collected = collector?.take() ?: return
        for (series in collected) {
            val isZero = series.instrument.kind == InstrumentKind.COUNTER && series.values[0] == 0.0
            if (isZero) zeroCounters[series.instrument to series.attributes] = series
        }
        listeners.forEach { if (it in listeners) it.deliver(collected) }
    }

    private fun unsubscribe(listener: Listener) = lock.withLock {
        if (listener in listeners) flush()
        if (listeners.remove(listener) && listeners.isEmpty()) {
            collector?.stop()
            collector = null
            zeroCounters.clear()
        }
    }
}

private class Listener(private val call: Consumer<List<Series>>) {
    var isRunning = false
    private var hasFailed = false

    fun deliver(collected: List<Series>) {
        isRunning = true
        try {
            call.accept(collected)
        } catch (failure: Throwable) {
            if (!hasFailed) writeLog(System.Logger.Level.WARNING, "a listener of measurements failed", cause = failure)
            hasFailed = true
        } finally {
            isRunning = false
        }
    }
}

/** Turns the engine's measuring on, and flushes every second and at exit, until it is stopped. */
private class Collector(instruments: List<Instrument>) {
    private val instrumentsByName = instruments.associateBy { it.name }
    private val shutdownHook = Thread(Measurements::flush, "fencelock-measurements-exit")
    private val timer = Executors.newSingleThreadScheduledExecutor { work ->
        Thread(work, "fencelock-measurements").apply { isDaemon = true }
    }

    init {
        keepMeasurements(true)
        timer.scheduleWithFixedDelay(Measurements::flush, 1, 1, SECONDS)
        changeShutdownHooks { addShutdownHook(shutdownHook) }
    }

    fun take(): List<Series> = takeMeasurements().map {
        val attributes = Collections.unmodifiableMap(it.attributes)
        Series(instrumentsByName.getValue(it.name), attributes, Collections.unmodifiableList(it.values))
    }.let(Collections::unmodifiableList)

    fun stop() {
        keepMeasurements(false)
        timer.shutdown()
        changeShutdownHooks { removeShutdownHook(shutdownHook) }
    }

    private fun changeShutdownHooks(change: Runtime.() -> Unit) {
        try {
            Runtime.getRuntime().change()
        } catch (_: IllegalStateException) {
            // The JVM is already running its shutdown hooks, as when Spring closes its beans.
        }
    }
}
