package io.github.fencelock

import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.Executor
import java.util.concurrent.ExecutorService
import java.util.concurrent.Executors
import java.util.concurrent.LinkedBlockingQueue
import java.util.concurrent.ThreadPoolExecutor
import java.util.concurrent.TimeUnit
import java.util.concurrent.atomic.AtomicLong

private const val EVENT_LOST = 3
private const val STATUS_CLOSED = 8

/**
 * Runs the application's callbacks. It is a separate pool, as all threads of a shared one could be waiting for a
 * callback. Its threads have the context class loader of the first thread that connects.
 */
internal val callbackPool: ExecutorService = Executors.newCachedThreadPool(::newCallbackThread)

/**
 * Returns an executor that runs callbacks one after another. A restart of the server can lose 10,000 leases at once,
 * which must not start a thread each. The thread ends after 1 s without work, so the executor needs no shutdown.
 */
internal fun newSerialExecutor(): Executor =
    ThreadPoolExecutor(0, 1, 1, TimeUnit.SECONDS, LinkedBlockingQueue(), ::newCallbackThread)

private fun newCallbackThread(work: Runnable) = Thread(work, "fencelock-callback").apply { isDaemon = true }

/** The result of an acquire or a release. `lease` is the granted lease's handle, or 0; `failure` is null on success. */
internal class Outcome(val lease: Long, val fence: Long, val failure: FencelockException?)

/** A buffer with the memory layout of C's `fencelock_outcome`. */
internal class NativeOutcome {
    val numbers = LongArray(6)
    val kind get() = numbers[0].toInt()
    val status get() = (numbers[0] shr 32).toInt()
    val call get() = numbers[1]
    val cancel get() = numbers[4]

    fun read() = Outcome(numbers[2], numbers[3], if (status == 0) null else takeException(longArrayOf(numbers[5])))
}

/**
 * Matches the C library's events to the asynchronous calls of one client. One thread receives all events, so no waiting
 * call needs a thread of its own.
 */
internal class Events(private val client: Long) {
    private val lastCallId = AtomicLong()

    /** The pending calls by their IDs. The caller or the event adds the entry, whichever comes first. */
    private val calls = ConcurrentHashMap<Long, CompletableFuture<Outcome>>()

    /**
     * The loss listeners of sets of leases ([Leases]), by the call ID under which each watch was started. Unlike an
     * entry of [calls], a listener stays after an event, as it gets one for each lease that is lost.
     */
    private val setWatches = ConcurrentHashMap<Long, (LockLostException) -> Unit>()

    fun start() {
        val thread = Thread(::dispatchEvents, "fencelock-events")
        thread.isDaemon = true
        thread.start()
    }

    fun nextCallId(): Long = lastCallId.incrementAndGet()

    /** Returns the future of a call. The event thread completes it, so its dependent actions must not block. */
    fun outcome(callId: Long): CompletableFuture<Outcome> =
        calls.computeIfAbsent(callId) { CompletableFuture() }.also { call ->
            call.whenComplete { _, _ -> calls.remove(callId) }
        }

    /**
     * Passes each lost lease that is reported under this call ID to a listener, until [forget]. The listener runs on
     * the event thread, so it must not block.
     */
    fun watchEach(callId: Long, listener: (LockLostException) -> Unit) {
        setWatches[callId] = listener
    }

    /** Ignores a later event of this call. */
    fun forget(callId: Long) {
        calls.remove(callId) ?: setWatches.remove(callId)
    }

    private fun dispatchEvents() {
        val (event, error) = NativeOutcome() to LongArray(1)
        var status = 0
        while (status == 0) {
            status = Native.fencelock_wait_event(client, FOREVER, event.numbers, error)
            if (status != 0 || event.kind == 0) continue
            val outcome = event.read()
            if (outcome.failure is LockLostException) setWatches[event.call]?.invoke(outcome.failure)
            // A loss is dropped if its lease is no longer watched.
            val call =
                if (event.kind == EVENT_LOST) {
                    calls[event.call]
                } else {
                    calls.computeIfAbsent(event.call) { CompletableFuture() }
                }
            call?.complete(outcome)
        }
        // The normal exit must load no class, as the class loader of a redeployed application may be closed by now.
        if (status == STATUS_CLOSED) {
            Native.fencelock_error_free(error[0])
        } else {
            val line = "fencelock can't read events, so waits may not end"
            writeLog(System.Logger.Level.ERROR, line, cause = takeException(error))
        }
    }
}
