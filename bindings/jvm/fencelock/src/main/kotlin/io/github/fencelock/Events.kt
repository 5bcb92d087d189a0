package io.github.fencelock

import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.ExecutorService
import java.util.concurrent.Executors
import java.util.concurrent.atomic.AtomicLong

private const val EVENT_LOST = 3
private const val CLOSED = 8

/**
 * Runs callbacks of the program. This pool is separate, as all threads of another one could be waiting for a callback.
 * Its threads have the context class loader of the first thread that connects.
 */
internal val callbacks: ExecutorService = Executors.newCachedThreadPool { work ->
    Thread(work, "fencelock-callback").apply { isDaemon = true }
}

/** The outcome of an acquire or a release: a lease's handle, 0 for none, or the failure. */
internal class Outcome(val lease: Long, val fence: Long, val failure: FencelockException?)

/** The numbers of C's `fencelock_outcome`, in its layout. */
internal class NativeOutcome {
    val numbers = LongArray(6)
    val kind get() = numbers[0].toInt()
    val status get() = (numbers[0] shr 32).toInt()
    val call get() = numbers[1]
    val cancel get() = numbers[4]

    fun read() = Outcome(numbers[2], numbers[3], if (status == 0) null else taken(longArrayOf(numbers[5])))
}

/**
 * The calls of a client that events answer. One thread waits for the events of all calls, so no caller needs a thread
 * of its own.
 */
internal class Events(private val client: Long) {
    private val last = AtomicLong()

    /** The calls by their numbers. The caller or the event adds the call, whichever comes first. */
    private val calls = ConcurrentHashMap<Long, CompletableFuture<Outcome>>()

    fun start() {
        val thread = Thread(::serve, "fencelock-events")
        thread.isDaemon = true
        thread.start()
    }

    fun number(): Long = last.incrementAndGet()

    /** Returns the outcome of a call. It is completed on the thread for events, which must not block. */
    fun outcome(number: Long): CompletableFuture<Outcome> =
        calls.computeIfAbsent(number) { CompletableFuture() }.also { call ->
            call.whenComplete { _, _ -> calls.remove(number) }
        }

    /** Ignores a later event of this call. */
    fun forget(number: Long) {
        calls.remove(number)
    }

    private fun serve() {
        val (event, error) = NativeOutcome() to LongArray(1)
        var status = 0
        while (status == 0) {
            status = Native.fencelock_wait_event(client, FOREVER, event.numbers, error)
            if (status != 0 || event.kind == 0) continue
            val outcome = event.read()
            // A loss without a watch is dropped.
            val call =
                if (event.kind == EVENT_LOST) {
                    calls[event.call]
                } else {
                    calls.computeIfAbsent(event.call) { CompletableFuture() }
                }
            call?.complete(outcome)
        }
        // This loads no class, as the class loader of a replaced application may be closed by now.
        if (status == CLOSED) {
            Native.fencelock_error_free(error[0])
        } else {
            write(System.Logger.Level.ERROR, "fencelock can't read events, so waits may not end", cause = taken(error))
        }
    }
}
