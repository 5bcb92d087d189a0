package io.github.fencelock

import ch.qos.logback.classic.Logger
import ch.qos.logback.classic.spi.ILoggingEvent
import ch.qos.logback.core.AppenderBase
import io.github.fencelock.generated.takeMeasurements
import io.github.fencelock.micrometer.FencelockMetrics
import io.github.fencelock.micrometer.FencelockTracing
import io.github.fencelock.otel.FencelockTelemetry
import io.micrometer.prometheusmetrics.PrometheusConfig
import io.micrometer.prometheusmetrics.PrometheusMeterRegistry
import io.micrometer.tracing.otel.bridge.OtelCurrentTraceContext
import io.micrometer.tracing.otel.bridge.OtelTracer
import io.opentelemetry.api.trace.Span
import io.opentelemetry.api.trace.SpanKind
import io.opentelemetry.api.trace.StatusCode
import io.opentelemetry.sdk.metrics.SdkMeterProvider
import io.opentelemetry.sdk.testing.exporter.InMemoryMetricReader
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter
import io.opentelemetry.sdk.trace.SdkTracerProvider
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertFalse
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.io.TempDir
import org.slf4j.LoggerFactory
import java.nio.file.Path
import java.time.Duration
import java.util.concurrent.CopyOnWriteArrayList
import java.util.concurrent.ExecutionException
import java.util.concurrent.LinkedBlockingQueue

/** Metrics, spans and the fields of the log, with the real libraries. Each test has a group of its own. */
class MeasurementsTest {
    @TempDir
    lateinit var folder: Path

    private val group = "test" + ++tests
    private val client by lazy { Fencelock.connectBlocking("file:${folder.resolve("locks")}") }
    private val lock get() = client.lock("a", group = group)
    private val spans = InMemorySpanExporter.create()
    private val tracers = SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(spans)).build()

    @AfterEach
    fun close() = client.close()

    private suspend fun awaitWaiters(count: Long) {
        while (client.inspect("a").waiters != count) delay(1)
    }

    private fun List<Series>.values(name: String) =
        filter { it.instrument.name == name && it.attributes["fencelock.group"] == group }.flatMap { it.values }

    private fun ofSpans(name: String) =
        spans.finishedSpanItems.map { span -> span.attributes.asMap().mapKeys { it.key.key }[name] }

    @Test
    fun `every listener gets all series even if another one fails`() {
        val (first, later) = CopyOnWriteArrayList<Series>() to CopyOnWriteArrayList<Series>()
        val failing = Measurements.subscribe {
            Measurements.flush()
            error("no paper")
        }
        failing.use {
            Measurements.subscribe(first::addAll).use {
                lock.acquireBlocking().close()
                Measurements.subscribe(later::addAll).use { lock.acquireBlocking().close() }
            }
        }
        assertEquals(listOf(2.0, 1.0), listOf(first, later).map { it.values("fencelock.acquires").sum() })
        assertEquals(List(6) { 0.0 }, later.values("fencelock.losses"))
        lock.acquireBlocking().close()
        assertFalse(takeMeasurements().any { it.name == "fencelock.acquires" })
    }

    @Test
    fun `measurements arrive periodically without a flush`() {
        val takes = LinkedBlockingQueue<List<Series>>()
        Measurements.subscribe(takes::add).use {
            lock.acquireBlocking().use { while (takes.take().values("fencelock.lease.active") != listOf(1.0)) continue }
        }
    }

    @Test
    fun `a collection of OpenTelemetry is current`() {
        val reader = InMemoryMetricReader.create()
        val meters = SdkMeterProvider.builder().registerMetricReader(reader).build()
        fun metric(name: String) = reader.collectAllMetrics().single { it.name == name }
        fun sums(name: String) =
            metric(name).longSumData.points.filter { group in it.attributes.asMap().values }.map { it.value }
        val replaced = FencelockTelemetry.install(meters, null)
        FencelockTelemetry.install(meters, null).use {
            replaced.close()
            lock.acquireBlocking().use {
                assertEquals(listOf(1L), sums("fencelock.acquires"))
                assertEquals(listOf(1L), sums("fencelock.lease.active"))
            }
            val held = metric("fencelock.hold.duration")
            assertEquals("s" to "fencelock", held.unit to held.instrumentationScopeInfo.name)
            assertEquals(0.0001, held.histogramData.points.first().boundaries.first())
            assertEquals(listOf(0L), sums("fencelock.lease.active"))
            assertEquals(List(6) { 0L }, sums("fencelock.losses"))
        }
        lock.acquireBlocking().close()
        assertEquals(listOf(1L), sums("fencelock.acquires"))
    }

    @Test
    fun `Prometheus gets the names of the other languages from Micrometer`() {
        val registry = PrometheusMeterRegistry(PrometheusConfig.DEFAULT)
        val labels = """fencelock_backend="file",fencelock_group="$group""""
        fun value(series: String) =
            registry.scrape().lines().find { it.startsWith("$series ") }?.substringAfterLast(' ')?.toDouble()
        FencelockMetrics().use { metrics ->
            listOf(metrics, metrics, FencelockMetrics()).forEach { it.bindTo(registry) }
            lock.ttl(Duration.ofMinutes(10)).acquireBlocking().use {
                it.renew()
                Measurements.flush()
                assertEquals(1.0, value("fencelock_lease_active{$labels}"))
            }
        }
        assertEquals(null, value("fencelock_lease_active{$labels}"))
        assertEquals(1.0, value("""fencelock_acquires_total{$labels,fencelock_outcome="acquired"}"""))
        assertEquals(0.0, value("""fencelock_losses_total{$labels,fencelock_reason="expired"}"""))
        assertEquals(1.0, value("""fencelock_hold_duration_seconds_bucket{$labels,le="300.0"}"""))
        assertEquals(0.0, value("""fencelock_renewal_margin_percent_bucket{$labels,le="30.0"}"""))
        assertEquals(1.0, value("fencelock_renewal_margin_percent_count{$labels}"))
    }

    @Test
    fun `each acquire is a span of OpenTelemetry`() = checkSpans { FencelockTelemetry.install(null, tracers) }

    @Test
    fun `each acquire is a span of Micrometer`() =
        checkSpans { FencelockTracing(OtelTracer(tracers.get("test"), OtelCurrentTraceContext()) {}) }

    private fun checkSpans(install: () -> AutoCloseable) {
        val request = tracers.get("test").spanBuilder("request").startSpan()
        val (first, last) = install().use { request.makeCurrent().use { acquireInEachWay(request) } }
        lock.acquireBlocking().close()
        val outcomes = listOf("acquired", "busy", "acquire_timeout", "cancelled", "acquired", "invalid_argument")
        val errors = listOf(null, null, "acquire_timeout", null, null, "invalid_argument")
        assertEquals(outcomes + List(3) { "acquired" }, ofSpans("fencelock.outcome"))
        assertEquals(errors, ofSpans("error.type").take(6))
        assertEquals(
            ofSpans("error.type").map { it != null },
            spans.finishedSpanItems.map {
                it.status.statusCode == StatusCode.ERROR
            },
        )
        assertEquals(listOf(first.fence, null, null, null, last.fence), ofSpans("fencelock.fence").take(5))
        assertTrue(last.waited > Duration.ZERO)
        val waits = listOf(0.0, null, null, null, last.waited.toNanos() / 1e9)
        assertEquals(waits, ofSpans("fencelock.wait.duration").take(5))
        assertEquals(List(6) { "a" } + listOf("b", "report", "leader"), ofSpans("fencelock.lock.name"))
        assertEquals(List(5) { group } + listOf("", "default", group, group), ofSpans("fencelock.group"))
        for (span in spans.finishedSpanItems) {
            assertEquals("fencelock.acquire" to SpanKind.CLIENT, span.name to span.kind)
            assertEquals(request.spanContext.spanId, span.parentSpanId)
        }
    }

    private fun acquireInEachWay(request: Span): Pair<Lease, Lease> = runBlocking {
        val first = lock.acquireBlocking()
        assertTrue(lock.tryAcquireBlocking().isEmpty)
        assertThrows<ExecutionException> { lock.acquireAsync(Duration.ofMillis(10)).get() }
        awaitWaiters(0)
        launch { lock.acquire() }.also { awaitWaiters(1) }.cancelAndJoin()
        awaitWaiters(0)
        val waiting = lock.acquireAsync().also { awaitWaiters(1) }
        first.close()
        val last = waiting.get().also(Lease::close)
        assertThrows<InvalidArgumentException> { lock.group("").acquireBlocking() }
        val within = client.lockAll(client.lock("b"), lock).withLocks { Span.current() }
        assertEquals(request.spanContext, within.spanContext)
        client.once("report", "1").group(group).runBlocking {}
        client.election("leader").group(group).lead {}
        first to last
    }

    @Test
    fun `SLF4J gets the fields of the log as pairs`() {
        val events = LinkedBlockingQueue<ILoggingEvent>()
        val appender = object : AppenderBase<ILoggingEvent>() {
            override fun append(event: ILoggingEvent) = events.put(event)
        }
        val logger = LoggerFactory.getLogger("io.github.fencelock") as Logger
        logger.addAppender(appender.apply { start() })
        val lease = client.lock("ä {}").acquireBlocking()
        client.forceReleaseBlocking(lease.name)
        val event = generateSequence(events::take).first { it.formattedMessage.startsWith("lease lost lock=\"ä {}\"") }
        logger.detachAppender(appender)
        val fields = event.keyValuePairs.associate { it.key to it.value }
        assertEquals(mapOf("lock" to lease.name, "reason" to "refused", "fence" to lease.fence), fields - "held_ms")
        assertTrue(fields["held_ms"] is Long)
    }

    private companion object {
        var tests = 0
    }
}
