package io.github.fencelock

import io.github.fencelock.generated.errorName
import java.util.concurrent.atomic.AtomicBoolean

internal const val SPAN_NAME = "fencelock.acquire"

/** A span of a tracing library, such as OpenTelemetry or Micrometer Tracing. */
internal interface LibrarySpan {
    fun set(name: String, text: String)

    fun set(name: String, number: Long)

    fun set(name: String, number: Double)

    fun fail(failure: FencelockException)

    fun end()
}

/** Begins a child of the calling thread's current span. The child never becomes the current one. */
internal fun interface SpanSource {
    fun begin(attributes: Map<String, String>): LibrarySpan
}

/** Selects the tracing library that gets a span for each acquire. Only one does, so that no acquire shows twice. */
internal object Spans {
    private val sources = ArrayList<SpanSource>()

    /** The most recently added source that is still registered; null if there is none. */
    @Volatile
    var source: SpanSource? = null
        private set

    fun use(added: SpanSource): Subscription {
        change { add(added) }
        return Subscription { change { remove(added) } }
    }

    @Synchronized
    private fun change(change: MutableList<SpanSource>.() -> Unit) {
        sources.change()
        source = sources.lastOrNull()
    }
}

/** The span of a running acquire. Only its first end counts. The tracing library's exceptions are only logged. */
internal class AcquireSpan(source: SpanSource, lock: String, group: String?, private val waits: Boolean) {
    private val hasEnded = AtomicBoolean()
    private val span = loggingFailure {
        source.begin(mapOf("fencelock.lock.name" to lock, "fencelock.group" to (group ?: "default")))
    }

    fun acquired(lease: Lease) = end("acquired") {
        set("fencelock.fence", lease.fence)
        set("fencelock.wait.duration", lease.waited.toNanos() / 1e9)
    }

    fun cancelled() = end("cancelled") {}

    fun failed(failure: FencelockException) = when {
        failure is AcquireCancelledException -> cancelled()

        failure is AcquireTimeoutException && !waits -> end("busy") {}

        else -> {
            val name = errorName(failure.code)
            end(name) {
                set("error.type", name)
                fail(failure)
            }
        }
    }

    private inline fun end(outcome: String, describe: LibrarySpan.() -> Unit) {
        if (span == null || hasEnded.getAndSet(true)) return
        loggingFailure {
            span.set("fencelock.outcome", outcome)
            span.describe()
            span.end()
        }
    }

    private inline fun <T> loggingFailure(call: () -> T): T? = try {
        call()
    } catch (failure: Exception) {
        writeLog(System.Logger.Level.WARNING, "the span of an acquire failed", cause = failure)
        null
    }
}
