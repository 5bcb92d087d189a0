package io.github.fencelock

import java.time.Duration
import java.util.concurrent.TimeUnit.SECONDS
import java.util.concurrent.TimeoutException

/** When a wait counts as long, as in the engine's own warnings. */
private const val LONG_WAIT_SECONDS = 10L

/**
 * Acquires the lock as [Lock.acquireBlocking] does, and logs a warning with this advice if the wait is long. The
 * waiting thread writes the warning itself, so it needs no timer.
 */
@InternalFencelockApi
@Throws(InterruptedException::class)
public fun Lock.acquireWithAdvice(timeout: Duration?, advice: String): Lease =
    awaitBlocking(timeout?.let(::millis) ?: FOREVER) { outcome ->
        try {
            outcome.get(LONG_WAIT_SECONDS, SECONDS)
        } catch (_: TimeoutException) {
            val line = "this thread has waited $LONG_WAIT_SECONDS s for the lock ${printable(name)}; $advice"
            writeLog(System.Logger.Level.WARNING, line, mapOf("lock" to name))
            outcome.get()
        }
    }
