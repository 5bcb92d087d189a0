package io.github.fencelock

import io.github.fencelock.generated.releasedBefore
import kotlinx.coroutines.future.await
import java.time.Duration
import java.util.concurrent.CompletableFuture
import java.util.concurrent.CopyOnWriteArrayList
import java.util.concurrent.atomic.AtomicBoolean
import java.util.concurrent.atomic.AtomicLong
import java.util.function.Consumer

/**
 * A lock that is held, from its grant until it is released or lost. It is renewed in the background.
 *
 * Release or close every lease. If the garbage collector finds a forgotten one, its renewal stops, a warning names the
 * lock, and the lease expires.
 */
public class Lease internal constructor(
    private val client: Client,
    /** The lock's name, without the client's prefix. */
    public val name: String,
    handle: Long,
    /**
     * The fencing token: larger than that of every earlier lease of this lock, and below 2^53. Pass it to the resource,
     * and have the resource reject smaller ones.
     */
    public val fence: Long,
    mayHaveWaited: Boolean,
) : AutoCloseable {
    /** The time that the acquire spent in the queue; zero if its first attempt got the lock. */
    public val waited: Duration = if (mayHaveWaited) waitedFor(handle) else Duration.ZERO

    private val holding = Holding(handle)
    private val cleanable = cleaner.register(this, holding)
    private val whenLost = CopyOnWriteArrayList<(LossReason) -> Unit>()
    private val isWatched = AtomicBoolean()

    /** How many replicas had the lock when it was granted; 0 without `minReplicas`. */
    public val replicas: Int
        get() = IntArray(1).also { Native.fencelock_lease_replicas(holding.handle, it, null) }[0]

    /** This holder's slot, from 0 on. No other holder has the same slot. */
    public val slot: Int
        get() = IntArray(1).also { Native.fencelock_lease_slot(holding.handle, it, null) }[0]

    /** Whether the job of this lease was done before. */
    internal val isDone: Boolean
        get() = IntArray(1).also { Native.fencelock_lease_is_done(holding.handle, it, null) }[0] != 0

    /** Whether the lock is held at this moment. It needs no round trip. */
    public val isHeld: Boolean
        get() = IntArray(1).also { Native.fencelock_lease_is_held(holding.handle, it, null) }[0] != 0

    /** How long the lease lasts without renewal; zero if it is not held. */
    public val remaining: Duration
        get() = Duration.ofMillis(
            LongArray(1).also { Native.fencelock_lease_remaining_ms(holding.handle, it, null) }[0],
        )

    /** The reason of the loss; null if the lease is not lost. */
    public val lostReason: LossReason?
        get() = holding.lost ?: LossReason.of(
            IntArray(1).also { Native.fencelock_lease_lost_reason(holding.handle, it, null) }[0],
        )

    /**
     * Does nothing while the lock is held. Call it before each step of the protected work.
     *
     * @throws LockLostException if the lease was lost
     * @throws NotHeldException if the lease was released
     */
    public fun check(): Unit = ask { handle, error -> Native.fencelock_lease_check(handle, error) }

    /**
     * Renews the lease now, for its full TTL. Background renewal goes on as before. It blocks until the server answers.
     *
     * @throws LockLostException if the server refused the renewal
     * @throws UnavailableException if the server could not be reached. The lease is still held until its deadline
     */
    public fun renew(): Unit = blocking { ask { handle, error -> Native.fencelock_lease_renew(handle, error) } }

    /**
     * Calls a function once when the lease is lost, before another client can get the lock. After a release, it is
     * never called. The callback keeps the lease from being garbage-collected.
     */
    public fun onLost(call: Consumer<LossReason>): Unit =
        whenLost { reason -> callbacks.execute { call.accept(reason) } }

    /** Releases the lock, and suspends until the server answers. The errors are those of [releaseBlocking]. */
    @JvmSynthetic
    public suspend fun release(): Unit = await(beginRelease(false))

    /** Ends the lease's scope in a coroutine. */
    internal suspend fun leave(): Unit = await(beginRelease(false, leaves = true))

    /**
     * Releases the lock. The first waiter gets it at once.
     *
     * @throws LockLostException if the lease was lost before
     * @throws NotHeldException if the lease was released before
     * @throws UnavailableException if the server did not confirm the release, which is repeated in the background
     */
    @JvmName("release")
    public fun releaseBlocking(): Unit = join(beginRelease(mayBlock()))

    /** Releases the lock as [releaseBlocking], without blocking. Each error fails the future. */
    public fun releaseAsync(): CompletableFuture<Void> {
        val number = try {
            beginRelease(false) ?: return CompletableFuture.completedFuture(null)
        } catch (failed: FencelockException) {
            return CompletableFuture.failedFuture(failed)
        }
        return client.events.outcome(number)
            .thenAcceptAsync({ it.failure?.let { failure -> throw failure } }, callbacks)
    }

    /**
     * Releases the lock, unless it was released before. If the lease was lost, a `try` with the lease ends with a
     * [LockLostException], even if the work was done. A release that the server did not confirm is only logged, as it
     * is no reason to do the work again. With [Lock.confirmRelease] off, the call does not wait for the server.
     */
    override fun close() {
        if (holding.handle == 0L) return
        try {
            join(beginRelease(mayBlock(), leaves = true))
        } catch (unconfirmed: UnavailableException) {
            val fields = mapOf("lock" to name, "fence" to fence)
            write(System.Logger.Level.WARNING, "a release was not confirmed: ${unconfirmed.message}", fields)
        }
    }

    /**
     * Stops the renewal without a release. The lock stays taken until the lease ends, also if the process ends before.
     */
    public fun abandon() {
        Native.fencelock_lease_abandon(holding.handle, null)
    }

    /**
     * Ends the lease, and keeps the lock taken for this time, 24 h at most, also if the process ends before. Use it for
     * a job that must not begin again sooner. The lock stays taken at least until the lease would have ended.
     *
     * @throws LockLostException if the lease was lost
     * @throws NotHeldException if the lease was released
     * @throws UnavailableException if the server could not be reached. The lock is then taken until the lease ends
     */
    public fun abandon(keep: Duration): Unit =
        blocking { ask { handle, error -> Native.fencelock_lease_abandon_for(handle, wholeMillis(keep), error) } }

    /**
     * Ends the lease, and has the lock expire after exactly this time. The errors are those of [abandon].
     *
     * @throws UnsupportedException if the server can't set this expiry. The lease is then still held
     */
    @InternalFencelockApi
    @JvmSynthetic
    public fun expireAfter(time: Duration) {
        if (ownerToken().setExpiry(time) == null) close() else abandon(Duration.ZERO)
    }

    override fun toString(): String = "Lease(${printable(name)}, fence $fence)"

    /** The lease of the next lock that was taken together with this one's. */
    internal fun next(name: String): Lease {
        val (next, fence) = LongArray(1) to LongArray(1)
        Native.fencelock_lease_next(holding.handle, next, null)
        Native.fencelock_lease_fence(next[0], fence, null)
        return Lease(client, name, next[0], fence[0], mayHaveWaited = true)
    }

    internal fun ownerToken(): OwnerToken {
        val text = ByteArray(32)
        ask { handle, error -> Native.fencelock_lease_owner_token(handle, text, error) }
        return OwnerToken(client, name, text.copyOf(text.indexOf(0)))
    }

    /** Records that the job of this lease is done. */
    internal fun markDone() = blocking { ask { handle, error -> Native.fencelock_lease_mark_done(handle, error) } }

    /** Calls a function as [onLost], but on the thread for events, which must not block. */
    internal fun whenLost(call: (LossReason) -> Unit) {
        whenLost += call
        if (!isWatched.compareAndSet(false, true)) return
        // From here on the events refer to the lease, so it can't be garbage-collected.
        val number = client.events.number()
        client.events.outcome(number).thenAccept { tell(it.failure) }
        holding.watch = number
        ask { handle, error -> Native.fencelock_lease_watch(handle, number, error) }
    }

    private fun tell(failure: FencelockException?) {
        val reason = (failure as? LockLostException)?.reason ?: return
        whenLost.forEach { it(reason) }
    }

    /** Releases the lock without waiting for the answer. */
    internal fun giveBack() {
        Native.fencelock_lease_free(holding.take())
        cleanable.clean()
    }

    private fun ask(call: (Long, LongArray) -> Int) {
        val (handle, error) = holding.handle to LongArray(1)
        if (handle == 0L) throw releasedBefore(name).toException()
        ensure(call(handle, error), error)
    }

    private suspend fun await(release: Long?) {
        if (release != null) client.events.outcome(release).await().failure?.let { throw it }
    }

    private fun join(release: Long?) {
        if (release != null) client.events.outcome(release).join().failure?.let { throw it }
    }

    /**
     * Begins a release, which `leaves` a scope or not. Returns the number of the call that an event will answer; null if
     * nothing is left to wait for.
     */
    private fun beginRelease(mayBlock: Boolean, leaves: Boolean = false): Long? {
        val (handle, number) = holding.take() to client.events.number()
        if (handle == 0L) throw releasedBefore(name).toException()
        val (done, error) = IntArray(1) to LongArray(1)
        val blocks = if (mayBlock) 1 else 0
        val status =
            if (leaves) {
                Native.fencelock_leave_or_begin(handle, blocks, number, done, error)
            } else {
                Native.fencelock_release_or_begin(handle, blocks, number, done, error)
            }
        client.events.forget(holding.watch)
        if (status != 0) holding.lost = lostReasonOf(handle)
        Native.fencelock_lease_free(handle)
        cleanable.clean()
        ensure(status, error)
        return if (done[0] != 0) null else number
    }

    private fun lostReasonOf(handle: Long): LossReason? =
        LossReason.of(IntArray(1).also { Native.fencelock_lease_lost_reason(handle, it, null) }[0])
}

private fun waitedFor(lease: Long): Duration =
    Duration.ofNanos(1000 * LongArray(1).also { Native.fencelock_lease_waited_us(lease, it, null) }[0])

/** The part of a lease that its clean-up needs after the garbage collection. */
private class Holding(handle: Long) : Runnable {
    private val native = AtomicLong(handle)

    /** The native handle; 0 after a release. */
    val handle: Long get() = native.get()

    /** The reason of a loss that a release has found. */
    @Volatile
    var lost: LossReason? = null

    /** The number of the call that watches for a loss; 0 for none. */
    @Volatile
    var watch = 0L

    fun take(): Long = native.getAndSet(0)

    override fun run() {
        val forgotten = take()
        if (forgotten != 0L) {
            Native.fencelock_lease_abandon(forgotten, null)
            Native.fencelock_lease_free(forgotten)
        }
    }
}
