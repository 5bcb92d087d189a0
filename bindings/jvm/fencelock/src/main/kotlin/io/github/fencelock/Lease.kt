package io.github.fencelock

import io.github.fencelock.generated.keepLease
import io.github.fencelock.generated.releasedBefore
import kotlinx.coroutines.future.await
import java.time.Duration
import java.util.concurrent.CompletableFuture
import java.util.concurrent.CopyOnWriteArrayList
import java.util.concurrent.atomic.AtomicBoolean
import java.util.concurrent.atomic.AtomicLong
import java.util.function.Consumer
import kotlin.time.toJavaDuration
import kotlin.time.Duration as KotlinDuration

/**
 * One grant of a [Lock], from its acquire until it is released or lost. By default it is renewed in the background.
 * Any thread may use or release it.
 *
 * A lease can be lost while it is in use, for example if the server is unreachable for longer than the TTL. Call
 * [check] before each step or register [onLost], and pass [fence] to the resource so that it can reject late writes.
 *
 * ```java
 * try (Lease lease = client.lock("invoice-17").acquire()) {
 *   lease.onLost(reason -> System.err.println("lost the lock: " + reason));
 *   for (String step : List.of("charge", "ship")) {
 *     lease.check(); // throws LockLostException after a loss
 *     System.out.println(step + " with fencing token " + lease.getFence());
 *   }
 * }
 * ```
 *
 * A lease that is released inside a transaction of Spring stays held until that ends: see [Lock.untilCommit].
 *
 * Release or close every lease. A forgotten lease that is garbage-collected stays renewed until its client closes, and
 * a warning names its lock. But that of a waiting acquire is left to expire once its own client waits for the lock.
 */
public class Lease internal constructor(
    private val client: Client,
    /** The lock's name, without the client's prefix. */
    public val name: String,
    handle: Long,
    /**
     * The fencing token, which is larger than that of every earlier lease of this lock, and below 2^53. Pass it to the
     * resource with each write, and have the resource reject a token that is smaller than one it has seen.
     */
    public val fence: Long,
    isDropIn: Boolean = false,
) : AutoCloseable {
    /** The time that the acquire spent in the queue; zero if its first attempt got the lock. */
    public val waited: Duration = readWaited(handle)

    private val state = LeaseState(handle, isDropIn)
    private val cleanable = cleaner.register(this, state)
    private val lossListeners = CopyOnWriteArrayList<(LockLostException) -> Unit>()
    private val isWatched = AtomicBoolean()

    @Volatile
    private var endListener: (() -> Unit)? = null

    /**
     * Whether a database transaction has ever kept this lease past a release. Each later release must then go through
     * [keepIn], even outside a transaction, as the lease may have to go back to the transaction that has lent it.
     */
    @Volatile
    internal var wasKept = false
        private set

    /**
     * The last run of a `once` or `every` job that has finished under this lease. Inside a transaction, only this field
     * records the run, as the server gets the done marker after the commit.
     */
    @Volatile
    internal var finishedJob: FinishedJob? = null

    /** How many replicas had the lock when it was granted; 0 without `minReplicas`. */
    public val replicas: Int
        get() = IntArray(1).also { Native.fencelock_lease_replicas(state.handle, it, null) }[0]

    /** This holder's slot of a lock with [Lock.slots], counted from 0. No other holder has the same slot. */
    public val slot: Int
        get() = IntArray(1).also { Native.fencelock_lease_slot(state.handle, it, null) }[0]

    /** The native handle; 0 after a release. */
    internal val handle: Long get() = state.handle

    internal val events: Events get() = client.events

    /** Whether the job has finished for this lease's tick or period: before the acquire, or in an open transaction. */
    internal val isDone: Boolean
        get() = finishedJob?.isUndone == false ||
            IntArray(1).also { Native.fencelock_lease_is_done(state.handle, it, null) }[0] != 0

    /** Whether the lease is held at this moment. Reading it sends no request to the server. */
    public val isHeld: Boolean
        get() = IntArray(1).also { Native.fencelock_lease_is_held(state.handle, it, null) }[0] != 0

    /** How long the lease would last without another renewal; zero if it is not held. */
    public val remaining: Duration
        get() = Duration.ofMillis(
            LongArray(1).also { Native.fencelock_lease_remaining_ms(state.handle, it, null) }[0],
        )

    /** The reason of the loss; null if the lease is not lost. */
    public val lostReason: LossReason?
        get() = state.lost ?: LossReason.of(
            IntArray(1).also { Native.fencelock_lease_lost_reason(state.handle, it, null) }[0],
        )

    /**
     * Throws unless the lease is held. It sends no request, so it is cheap to call before each step of the work.
     *
     * @throws LockLostException if the lease was lost
     * @throws NotHeldException if the lease was released
     */
    public fun check(): Unit = callNative { handle, error -> Native.fencelock_lease_check(handle, error) }

    /**
     * Renews the lease now, for its full TTL, and blocks until the server responds. Background renewal is not affected.
     *
     * @throws LockLostException if the server refused the renewal
     * @throws UnavailableException if the server could not be reached. The lease is still held until its deadline
     */
    public fun renew(): Unit =
        callBlocking { callNative { handle, error -> Native.fencelock_lease_renew(handle, error) } }

    /**
     * Calls a function once if the lease is lost, on a background thread and before another client can get the lock.
     * After a release, it is never called. The callback keeps the lease from being garbage-collected.
     */
    public fun onLost(call: Consumer<LossReason>): Unit =
        addLossListener { lost -> callbackPool.execute { call.accept(lost.reason) } }

    /** Releases the lock, and suspends until the server responds. The errors are those of [releaseBlocking]. */
    @JvmSynthetic
    public suspend fun release(): Unit = tracingCallers { awaitRelease(beginRelease(false)) }

    /** As [close], for the end of `withLock`. */
    internal suspend fun leave(): Unit = endScope { awaitRelease(beginRelease(false, isScopeEnd = true)) }

    /**
     * Releases the lock. The first waiter gets it at once.
     *
     * @throws LockLostException if the lease was lost before
     * @throws NotHeldException if the lease was released before
     * @throws UnavailableException if the server did not confirm the release, which is retried in the background
     */
    @JvmName("release")
    public fun releaseBlocking(): Unit = awaitReleaseBlocking(beginRelease(mayBlock()))

    /** Releases the lock as [releaseBlocking], without blocking. Each error fails the future. */
    public fun releaseAsync(): CompletableFuture<Void> {
        val callId = try {
            beginRelease(false) ?: return CompletableFuture.completedFuture(null)
        } catch (failed: FencelockException) {
            return CompletableFuture.failedFuture(failed)
        }
        val site = CallSite()
        return client.events.outcome(callId)
            .thenAcceptAsync({ it.failure?.let { failure -> throw site.addTo(failure) } }, callbackPool)
    }

    /**
     * Releases the lock, unless it was released before. If the lease was lost, a `try` with the lease ends with a
     * [LockLostException], even if the work was done. Any other failure of the release is only logged, as an
     * exception could make the caller repeat the work. With [Lock.confirmRelease] off, the call does not wait for the
     * server.
     *
     * The call can't tell whether its `try` block has failed. So a transaction that keeps the lease renews it until it
     * ends, even if it stays idle after such a failure.
     */
    override fun close(): Unit = closeIn(joinedTransactions())

    /**
     * As [close], but the `joined` transactions may keep the lease, in place of this thread's current ones. The Spring
     * starter calls it.
     */
    @JvmName("closeIn")
    internal fun closeIn(joined: List<SpringTransaction>) {
        if (state.handle != 0L) endScope { awaitReleaseBlocking(beginRelease(mayBlock(), isScopeEnd = true, joined)) }
    }

    /**
     * Stops the renewal without a release. The lock stays taken until the lease expires, even if the process exits.
     * On ZooKeeper, it also ends when the client is closed.
     */
    public fun abandon() {
        Native.fencelock_lease_abandon(state.handle, null)
    }

    /**
     * Ends the lease, and keeps the lock taken for this time, 24 h at most, even if the process exits. Use it for a job
     * that must not start again sooner. The lock stays taken at least until the lease would have expired. On
     * ZooKeeper, it also ends with the client's session.
     *
     * @throws LockLostException if the lease was lost
     * @throws NotHeldException if the lease was released
     * @throws UnavailableException if the server could not be reached. The lock is then taken until the lease ends
     */
    public fun abandon(keep: Duration): Unit = callBlocking {
        callNative { handle, error -> Native.fencelock_lease_abandon_for(handle, wholeMillis(keep), error) }
    }

    /** Detaches the lease as [detachBlocking]. A cancelled call loses the text, and the lock may stay taken. */
    @JvmSynthetic
    public suspend fun detach(keep: KotlinDuration? = null): String =
        // A cancellation must reach only a copy, as the future itself frees the native text.
        tracingCallers { beginDetach(keep?.toJavaDuration()).copy().await().getOrThrow() }

    /**
     * Ends the lease in this process, and returns a text by which another process takes it over: `Client.adopt`. The
     * text is a secret, like a password for this one lease. Afterwards, [close] does nothing, and no loss is reported.
     *
     * @param keep How long the lock stays taken without an adoption: 50 ms to 24 h. Default and minimum: the TTL.
     * @throws LockLostException if the lease was lost
     * @throws NotHeldException if the lease was released
     * @throws InvalidArgumentException if `keep` is out of range. The lease is still held
     * @throws UnsupportedException on ZooKeeper, and with `shared`, `slots`, `linger` or `once`, and if a transaction
     * keeps the lease. It is still held
     * @throws UnavailableException if the server could not be reached. The lock is released in the background
     */
    @JvmOverloads
    @JvmName("detach")
    public fun detachBlocking(keep: Duration? = null): String =
        beginDetach(keep).join().getOrElse { throw it.withCallerFrames() }

    private fun beginDetach(keep: Duration?): CompletableFuture<Result<String>> {
        val (callId, text) = client.events.nextCallId() to LongArray(1)
        // The C library takes 0 for the default.
        val millis = if (keep == null) 0L else wholeMillis(keep.coerceAtLeast(Duration.ofMillis(1)))
        callNative { handle, error -> Native.fencelock_begin_detach(handle, millis, callId, text, error) }
        client.events.forget(state.watch)
        releaseNoWait()
        return client.events.outcome(callId).thenApply { outcome ->
            if (outcome.failure == null) return@thenApply runCatching { takeBuffer(text[0]).decodeToString() }
            Native.fencelock_buffer_free(text[0])
            Result.failure(outcome.failure)
        }
    }

    /**
     * Ends the lease, and makes the lock expire after exactly this time. The errors are those of [abandon].
     *
     * @throws UnsupportedException if the server can't set this expiry. The lease is then still held
     */
    @InternalFencelockApi
    @JvmSynthetic
    public fun expireAfter(time: Duration) {
        if (ownerToken().setExpiry(time) == null) close() else abandon(Duration.ZERO)
    }

    /** Abandons a lease with a fixed expiry, and returns its owner token. The errors are those of [check]. */
    @InternalFencelockApi
    @JvmSynthetic
    public fun abandonToToken(): OwnerToken = ownerToken().also {
        abandon()
        releaseNoWait()
    }

    override fun toString(): String = "Lease(${printable(name)}, fence $fence)"

    internal fun isOf(lock: Lock): Boolean = lock.client === client && lock.name == name

    /** Returns the lease of the next lock that was acquired together with this one. */
    internal fun next(name: String): Lease {
        val (next, fence) = LongArray(1) to LongArray(1)
        Native.fencelock_lease_next(state.handle, next, null)
        Native.fencelock_lease_fence(next[0], fence, null)
        return Lease(client, name, next[0], fence[0])
    }

    @InternalFencelockApi
    private fun ownerToken(): OwnerToken {
        val text = ByteArray(32)
        callNative { handle, error -> Native.fencelock_lease_owner_token(handle, text, error) }
        return OwnerToken(client, name, text.copyOf(text.indexOf(0)))
    }

    /** Records that the job of this lease is done. */
    internal fun markDone() =
        callBlocking { callNative { handle, error -> Native.fencelock_lease_mark_done(handle, error) } }

    /** Like [onLost], but the listener runs on the event thread, so it must not block. */
    internal fun addLossListener(call: (LockLostException) -> Unit) {
        lossListeners += call
        if (!isWatched.compareAndSet(false, true)) return
        // The pending call refers to this lease from here on, so the lease can't be garbage-collected.
        val callId = client.events.nextCallId()
        client.events.outcome(callId).thenAccept { notifyLoss(it.failure) }
        state.watch = callId
        callNative { handle, error -> Native.fencelock_lease_watch(handle, callId, error) }
    }

    private fun notifyLoss(failure: FencelockException?) {
        if (failure is LockLostException) lossListeners.forEach { it(failure) }
    }

    /** Releases the lock without waiting for the server's response. */
    internal fun releaseNoWait() {
        Native.fencelock_lease_free(state.take())
        cleanUp()
    }

    /** Releases a lease that a transaction has kept until its end. */
    internal fun releaseAfterTransaction() = awaitReleaseBlocking(requestRelease(mayBlock(), isScopeEnd = false))

    /**
     * Undoes an acquire whose lease the program never received. A lease that a transaction has lent goes back to that
     * transaction, and any other is released.
     */
    internal fun giveBack() {
        if (!keepIn(emptyList())) releaseNoWait()
    }

    /**
     * Asks the `joined` transactions, and those that have lent the lease to a later acquire, to keep it held until they
     * end, in place of a release. Returns whether one keeps it.
     *
     * @throws NotHeldException if a transaction keeps the lease, and the program has released it before
     */
    internal fun keepIn(joined: List<SpringTransaction>): Boolean = keepBy(joined.flatMap { it.keepersOf(this) })

    /** As [keepIn], for the objects that stand for transactions in the core. */
    internal fun keepBy(keepers: List<Transaction>): Boolean {
        val handle = state.handle
        if (handle == 0L || (keepers.isEmpty() && !wasKept)) return false
        // Record the lease in the transactions before the core keeps it. Another thread may end one of them at any
        // moment, and must then find the lease to release it.
        keepers.forEach { it.leases[handle] = this }
        if (!callUniffi { keepLease(keepers.map { it.number }, handle) }) {
            keepers.forEach { it.leases.remove(handle) }
            return false
        }
        wasKept = true
        lossListeners.clear()
        return true
    }

    /**
     * Frees the handle and the loss watch of a lease that was released as part of a [Leases]. `mayBeLost` is true if
     * that release has failed. The reason of a loss is then saved, as it can't be read without the handle.
     */
    internal fun free(mayBeLost: Boolean) {
        if (mayBeLost) state.lost = lostReason
        client.events.forget(state.watch)
        releaseNoWait()
    }

    /** Calls a function once the program has ended this lease. It replaces an earlier function. */
    internal fun onEnd(call: () -> Unit) {
        endListener = call
        if (state.handle == 0L) call()
    }

    private fun cleanUp() {
        cleanable.clean()
        endListener?.also { endListener = null }?.invoke()
    }

    internal fun callNative(call: (Long, LongArray) -> Int) {
        val (handle, error) = state.handle to LongArray(1)
        if (handle == 0L) throw releasedBefore(name).toException()
        checkStatus(call(handle, error), error)
    }

    private suspend fun awaitRelease(callId: Long?) {
        if (callId != null) client.events.outcome(callId).await().failure?.let { throw it.withCallerFrames() }
    }

    private fun awaitReleaseBlocking(callId: Long?) {
        if (callId != null) client.events.outcome(callId).join().failure?.let { throw it.withCallerFrames() }
    }

    /**
     * Starts a release; `isScopeEnd` is true at the end of a scope, where `confirmRelease` applies. Returns the ID of
     * the call whose event brings the result, or null if there is nothing to wait for.
     */
    private fun beginRelease(
        mayBlock: Boolean,
        isScopeEnd: Boolean = false,
        joined: List<SpringTransaction> = joinedTransactions(),
    ): Long? = if (keepIn(joined)) null else requestRelease(mayBlock, isScopeEnd)

    /** Starts the release as [beginRelease] does, but lets no transaction keep the lease. */
    private fun requestRelease(mayBlock: Boolean, isScopeEnd: Boolean): Long? {
        val (handle, callId) = state.take() to client.events.nextCallId()
        if (handle == 0L) throw releasedBefore(name).toException()
        val (done, error) = IntArray(1) to LongArray(1)
        val status = Native.releaseOrBegin(handle, mayBlock, isScopeEnd, callId, done, error)
        client.events.forget(state.watch)
        if (status != 0) state.lost = lostReasonOf(handle)
        Native.fencelock_lease_free(handle)
        cleanUp()
        checkStatus(status, error)
        return if (done[0] != 0) null else callId
    }

    private fun lostReasonOf(handle: Long): LossReason? =
        LossReason.of(IntArray(1).also { Native.fencelock_lease_lost_reason(handle, it, null) }[0])
}

private fun readWaited(lease: Long): Duration =
    Duration.ofNanos(1000 * LongArray(1).also { Native.fencelock_lease_waited_us(lease, it, null) }[0])

/** The part of a lease that the cleaner needs after the [Lease] was garbage-collected. [run] is the cleanup. */
private class LeaseState(handle: Long, private val isDropIn: Boolean) : Runnable {
    private val native = AtomicLong(handle)

    /** The native handle; 0 after a release. */
    val handle: Long get() = native.get()

    /** The reason of a loss that the release found. It is kept here, as the native handle is freed. */
    @Volatile
    var lost: LossReason? = null

    /** The ID of the call that reports a loss; 0 if the lease is not watched. */
    @Volatile
    var watch = 0L

    fun take(): Long = native.getAndSet(0)

    override fun run() {
        val forgotten = take()
        if (forgotten == 0L) return
        // A drop-in's lock expires when its holder is gone, as in the replaced library. Any other lease stays renewed,
        // as the program may still be working under it.
        if (isDropIn) {
            Native.fencelock_lease_abandon(forgotten, null)
        } else {
            Native.fencelock_lease_forget(forgotten, null)
        }
        Native.fencelock_lease_free(forgotten)
    }
}
