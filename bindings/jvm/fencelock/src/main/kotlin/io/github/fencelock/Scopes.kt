package io.github.fencelock

import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.cancel
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.isActive
import kotlinx.coroutines.withContext
import java.util.concurrent.atomic.AtomicReference

/**
 * Runs an action while a [Lease] or [Leases] is held, and cancels it at a loss. `watch` registers a listener for
 * losses, and `leave` releases after the action has ended. If the action throws, its exception takes precedence, with
 * the loss as a suppressed one.
 */
internal suspend fun <T> runScope(
    watch: ((LockLostException) -> Unit) -> Unit,
    leave: suspend () -> Unit,
    action: suspend () -> T,
): T {
    val noticed = AtomicReference<LockLostException?>()
    val result = runCatching {
        coroutineScope {
            watch { lost -> if (noticed.compareAndSet(null, lost)) cancel("the lock was lost") }
            action()
        }
    }
    val found = try {
        withContext(NonCancellable) { leave() }
        null
    } catch (lost: LockLostException) {
        lost
    }
    val failure = result.exceptionOrNull()
    val loss = when {
        failure == null -> found

        // A loss may have cancelled the action although the release reports none: if the action has released its lease,
        // or if a `once` job is marked as done. So fall back on the loss that the listener has noticed.
        failure is CancellationException && currentCoroutineContext().isActive -> found ?: noticed.get()

        else -> null
    }
    if (loss != null) tracingCallers { throw loss.withCallerFrames() }
    if (found != null && failure !is CancellationException) failure?.addSuppressed(found)
    return result.getOrThrow()
}

/**
 * Runs the release at the end of a scope, and throws only a loss. Any other exception would make the caller repeat work
 * that has succeeded.
 */
internal inline fun endScope(release: () -> Unit) {
    try {
        release()
    } catch (lost: LockLostException) {
        throw lost
    } catch (_: NotHeldException) {
        // The scope's body has released the lease itself.
    } catch (failed: FencelockException) {
        val fields = failed.lock?.let { mapOf("lock" to it) }.orEmpty()
        // Debug level is enough: the engine already warns of a failed release, and combines an outage's warnings.
        writeLog(System.Logger.Level.DEBUG, "a scope's release failed: ${failed.message}", fields)
    }
}
