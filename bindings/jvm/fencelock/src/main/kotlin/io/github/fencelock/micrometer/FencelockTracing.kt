package io.github.fencelock.micrometer

import io.github.fencelock.FencelockException
import io.github.fencelock.LibrarySpan
import io.github.fencelock.SPAN_NAME
import io.github.fencelock.Spans
import io.micrometer.tracing.Span
import io.micrometer.tracing.Tracer

/**
 * Records a span for each acquire of all clients with Micrometer Tracing, until it is closed. It needs
 * `io.micrometer:micrometer-tracing`. In Spring Boot, make it a bean from the `Tracer` bean.
 *
 * The span is a child of the current observation's. It is no observation itself, which would add a second timer to
 * those of [FencelockMetrics]. If several tracers are installed, the latest gets the spans.
 */
public class FencelockTracing(tracer: Tracer) : AutoCloseable {
    private val subscription = Spans.use { attributes ->
        val builder = tracer.spanBuilder().name(SPAN_NAME).kind(Span.Kind.CLIENT)
        attributes.forEach { (name, text) -> builder.tag(name, text) }
        MicrometerSpan(builder.start())
    }

    override fun close(): Unit = subscription.close()
}

private class MicrometerSpan(private val span: Span) : LibrarySpan {
    override fun set(name: String, text: String) {
        span.tag(name, text)
    }

    override fun set(name: String, number: Long) {
        span.tag(name, number)
    }

    override fun set(name: String, number: Double) {
        span.tag(name, number)
    }

    override fun fail(failure: FencelockException) {
        span.error(failure)
    }

    override fun end() = span.end()
}
