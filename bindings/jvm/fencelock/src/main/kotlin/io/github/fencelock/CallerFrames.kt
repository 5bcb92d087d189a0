package io.github.fencelock

import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.withContext
import kotlin.coroutines.intrinsics.suspendCoroutineUninterceptedOrReturn
import kotlin.coroutines.jvm.internal.CoroutineStackFrame

/** Replaces the stack trace of an exception from another thread by this thread's, which shows the program's call. */
internal fun <E : Throwable> E.withCallerFrames(): E = apply { if (this is FencelockException) fillInStackTrace() }

/** The stack trace of a call that returns a future. The caller has moved on by the time that the future fails. */
internal class CallSite {
    private val trace = Throwable()

    /** Replaces the stack trace of an exception from another thread by that of the call. */
    fun <E : Throwable> addTo(failure: E): E = failure.also { it.stackTrace = trace.stackTrace }
}

/** Runs a suspending call, and adds the coroutine's callers to the stack trace of its exception. */
internal suspend inline fun <T> tracingCallers(call: () -> T): T = try {
    call()
} catch (failed: FencelockException) {
    failed.addCoroutineFrames()
    throw failed
}

/**
 * Adds the calling coroutine's frames to this exception's stack trace. A resumed coroutine has only its innermost
 * function on the thread's stack, so the outer ones are read from its continuations.
 */
internal suspend fun FencelockException.addCoroutineFrames() {
    val caller = suspendCoroutineUninterceptedOrReturn<CoroutineStackFrame?> { it as? CoroutineStackFrame }
    val frames = generateSequence(caller) { it.callerFrame }.mapNotNull { it.getStackTraceElement() }
    stackTrace = (frames + stackTrace).toList().toTypedArray()
}

/** Runs a blocking call for a coroutine, on a thread that may block. */
internal suspend fun <T> onIoThread(call: () -> T): T = tracingCallers { withContext(Dispatchers.IO) { call() } }
