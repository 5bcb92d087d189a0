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
 * Runs an action under a lease or a set, and cancels it at a loss. `watch` registers a listener for losses, and `leave`
 * releases after the action has ended. The action's own exception takes precedence, with the loss as a suppressed one.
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

        // The release reports no loss if the action has released its lease, or if a `once` job is marked as done.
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
        // The engine warns of this, and combines the warnings of an outage.
        writeLog(System.Logger.Level.DEBUG, "a scope's release failed: ${failed.message}", fields)
    }
}
