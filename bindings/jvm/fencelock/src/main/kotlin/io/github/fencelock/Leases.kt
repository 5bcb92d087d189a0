package io.github.fencelock

import kotlinx.coroutines.future.await
import java.lang.ref.Reference
import java.time.Duration
import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentLinkedQueue
import java.util.concurrent.atomic.AtomicBoolean
import java.util.function.BiConsumer
import java.util.function.Consumer

/**
 * The leases of several locks: a list in the order of the locks, which is checked, watched and released as one [Lease]
 * is. Any thread may use it.
 *
 * Each lease has its own fencing token, and can be released alone. The functions of this class then cover the others.
 *
 * ```java
 * try (Leases leases = client.lockAll("item-1", "item-2").acquire()) {
 *   leases.onLostLock((reason, name) -> System.err.println("lost " + name + ": " + reason));
 *   leases.check(); // throws LockLostException after any loss
 *   System.out.println("writing with fencing token " + leases.get(0).getFence());
 * }
 * ```
 */
public class Leases internal constructor(private val leases: List<Lease>) :
    List<Lease> by leases,
    AutoCloseable {
    /** The dispatcher that reports the release and the losses of all these leases: that of the first lease's client. */
    private val events = leases.first().events

    /**
     * The C library's handle for all these leases as one set. It outlives the release, so that it still knows the first
     * loss. Freeing it releases nothing.
     */
    internal val handle: Long = join(leases)

    /** The call IDs under which the loss listeners are registered in [events], so that the release can remove them. */
    private val watches = ConcurrentLinkedQueue<Long>()
    private val isClosed = AtomicBoolean()

    init {
        val freed = handle
        cleaner.register(this) { Native.fencelock_lease_free(freed) }
    }

    /** Whether [check] succeeds at this moment. */
    public val isHeld: Boolean
        get() = IntArray(1).also { callNative { error -> Native.fencelock_lease_is_held(handle, it, error) } }[0] != 0

    /** How long all leases would last without another renewal; zero unless [isHeld]. */
    public val remaining: Duration
        get() = Duration.ofMillis(
            LongArray(1).also { callNative { error -> Native.fencelock_lease_remaining_ms(handle, it, error) } }[0],
        )

    /** The reason of the first loss; null if no lease was lost. */
    public val lostReason: LossReason?
        get() = LossReason.of(
            IntArray(1).also { callNative { error -> Native.fencelock_lease_lost_reason(handle, it, error) } }[0],
        )

    /**
     * Throws unless every lease that was not released is held. It sends no request, and is cheap for any number of
     * locks.
     *
     * @throws LockLostException for the first loss, even if that lease was released since
     * @throws NotHeldException if all leases were released
     */
    public fun check(): Unit = callNative { error -> Native.fencelock_lease_check(handle, error) }

    /** As [onLostLock], without the lock's name. */
    public fun onLost(call: Consumer<LossReason>): Unit = onLostLock { reason, _ -> call.accept(reason) }

    /**
     * Calls a function for each loss, also an earlier one, with the reason and the lock's name. The calls run one after
     * another, on a background thread. After the release, no loss is reported. Until then, the callback keeps the
     * leases from being garbage-collected.
     */
    public fun onLostLock(call: BiConsumer<LossReason, String>) {
        val calls = newSerialExecutor()
        addLossListener { lost -> calls.execute { call.accept(lost.reason, lost.lock.orEmpty()) } }
        stopWatchingAfter(0)
    }

    /** Releases the locks, and suspends until the server responds. The errors are those of [releaseBlocking]. */
    @JvmSynthetic
    public suspend fun release(): Unit = tracingCallers { awaitRelease(isScopeEnd = false) }

    /**
     * Releases, together, all leases that were not yet released. One failed release stops no other.
     *
     * @throws LockLostException for the first loss
     * @throws NotHeldException if all leases were released before
     * @throws UnavailableException if the server did not confirm a release, which is retried in the background
     */
    @JvmName("release")
    public fun releaseBlocking(): Unit = awaitReleaseBlocking(isScopeEnd = false)

    /** Releases the locks as [releaseBlocking], without blocking. Each error fails the future. */
    public fun releaseAsync(): CompletableFuture<Void> {
        val site = CallSite()
        return beginRelease(mayBlock = false, isScopeEnd = false)
            .thenAcceptAsync({ failure -> if (failure != null) throw site.addTo(failure) }, callbackPool)
    }

    /**
     * Releases the leases that are left, as [Lease.close] does: it throws only the [LockLostException] of the first
     * loss, even if that lease was released before. A second call does nothing.
     */
    override fun close() {
        if (!isClosed.getAndSet(true)) endScope { awaitReleaseBlocking(isScopeEnd = true) }
    }

    override fun toString(): String = leases.toString()

    /** As [close], for the end of `withLocks`. */
    internal suspend fun leave(): Unit = endScope { awaitRelease(isScopeEnd = true) }

    /** Like [onLost], but the listener runs on the event thread, so it must not block. */
    internal fun addLossListener(listener: (LockLostException) -> Unit) {
        val callId = events.nextCallId()
        events.watchEach(callId) { lost ->
            listener(lost)
            // This reference keeps the leases from being garbage-collected.
            Reference.reachabilityFence(this)
        }
        watches += callId
        callNative { error -> Native.fencelock_lease_watch_each(handle, callId, error) }
    }

    /**
     * Ends the loss watches once the program has ended every lease from `index` on, one by one. Otherwise the watches
     * would keep the set from being garbage-collected.
     */
    private fun stopWatchingAfter(index: Int) {
        val open = (index until size).firstOrNull { leases[it].handle != 0L } ?: return stopWatching()
        leases[open].onEnd { stopWatchingAfter(open + 1) }
    }

    private fun stopWatching() = generateSequence(watches::poll).forEach(events::forget)

    private suspend fun awaitRelease(isScopeEnd: Boolean) {
        // Await a copy of the future. Cancelling the original would skip its callback that frees the leases' handles.
        beginRelease(false, isScopeEnd).copy().await()?.let { throw it.withCallerFrames() }
    }

    private fun awaitReleaseBlocking(isScopeEnd: Boolean) {
        beginRelease(mayBlock(), isScopeEnd).join()?.let { throw it.withCallerFrames() }
    }

    /** Releases leases that a transaction has kept until its end. */
    internal fun releaseAfterTransaction() {
        requestRelease(mayBlock(), isScopeEnd = false).join()?.let { throw it }
    }

    /** Starts the release of the leases that no transaction keeps. The future's value is its error, or null. */
    private fun beginRelease(mayBlock: Boolean, isScopeEnd: Boolean): CompletableFuture<FencelockException?> {
        stopWatching()
        val joined = joinedTransactions()
        if (joined.isEmpty() && leases.none { it.wasKept }) return requestRelease(mayBlock, isScopeEnd)
        val left = leases.filter { it.handle != 0L }
        val secondReleases = ArrayList<FencelockException>()
        val unkept = left.filterNot { lease ->
            try {
                lease.keepIn(joined)
            } catch (releasedBefore: NotHeldException) {
                secondReleases += releasedBefore
                true
            }
        }
        if (unkept.size == left.size) return requestRelease(mayBlock, isScopeEnd)
        val failure = runCatching(::check).exceptionOrNull() as? LockLostException
            ?: secondReleases.takeIf { it.size == left.size }?.first()
        if (unkept.isEmpty()) return CompletableFuture.completedFuture(failure)
        return Leases(unkept).requestRelease(mayBlock, isScopeEnd).thenApply { failure ?: it }
    }

    /** Starts the release as [beginRelease] does, but lets no transaction keep a lease. */
    private fun requestRelease(mayBlock: Boolean, isScopeEnd: Boolean): CompletableFuture<FencelockException?> {
        val callId = events.nextCallId()
        val done = IntArray(1)
        val error = LongArray(1)
        val status = Native.releaseOrBegin(handle, mayBlock, isScopeEnd, callId, done, error)
        val result: CompletableFuture<FencelockException?> = when {
            status != 0 -> CompletableFuture.completedFuture(takeException(error))
            done[0] != 0 -> CompletableFuture.completedFuture(null)
            else -> events.outcome(callId).thenApply { it.failure }
        }
        // `free` only frees each lease's handle and callbacks. It sends nothing, as the release above has ended them.
        return result.whenComplete { failure, _ -> leases.forEach { it.free(mayBeLost = failure != null) } }
    }

    private inline fun callNative(call: (LongArray) -> Int) {
        val error = LongArray(1)
        val status = call(error)
        // The handle must not be freed before this point.
        Reference.reachabilityFence(this)
        checkStatus(status, error)
    }
}

private fun join(leases: List<Lease>): Long {
    val handles = LongArray(leases.size) { leases[it].handle }
    val set = LongArray(1)
    val error = LongArray(1)
    checkStatus(Native.fencelock_lease_join(handles, handles.size.toLong(), set, error), error)
    return set[0]
}
