package io.github.fencelock

import io.github.fencelock.generated.LockOptions
import io.github.fencelock.generated.keepOptions
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.cancel
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.isActive
import kotlinx.coroutines.suspendCancellableCoroutine
import kotlinx.coroutines.withContext
import java.lang.ref.Reference
import java.time.Duration
import java.util.Optional
import java.util.concurrent.CompletableFuture
import kotlin.coroutines.cancellation.CancellationException
import kotlin.coroutines.resume
import kotlin.time.toJavaDuration
import kotlin.time.Duration as KotlinDuration

/** The engine's default of the option `ttl`. */
private val USUAL_TTL: Duration = Duration.ofSeconds(10)

/**
 * A lock's name and options. Each option returns a new object. Keep one, and acquire it as often as needed.
 *
 * Locks are not reentrant: a thread that holds the lock already waits for itself. [reentrant] makes one that is.
 *
 * In Kotlin, [acquire], [tryAcquire] and [withLock] suspend, and functions that end in `Blocking` block. In Java, the
 * blocking ones have the names without `Blocking`, and there is [acquireAsync].
 */
public class Lock private constructor(
    internal val client: Client,
    /** The lock's name, without the client's prefix. */
    public val name: String,
    private val options: LockOptions,
    /** Sets more options in the C library, by the options' handle. */
    private val complete: (Long) -> Unit = {},
) {
    internal constructor(client: Client, name: String) : this(client, name, LockOptions())

    private val nameBytes = utf8(name, "the name")

    /** The handle of the options in the C library. */
    private val nativeOptions: Long by lazy {
        val kept = calling { keepOptions(options) }
        complete(kept)
        cleaner.register(this) { Native.fencelock_options_free(kept) }
        kept
    }

    private inline fun with(change: LockOptions.() -> LockOptions) = Lock(client, name, options.change())

    /**
     * How long a crashed holder blocks the others: 50 ms to 1 h, without [renew] to 24 h. Default 10 s.
     */
    public fun ttl(ttl: Duration): Lock = with { copy(ttl = wholeMillis(ttl)) }

    @JvmSynthetic
    public fun ttl(ttl: KotlinDuration): Lock = ttl(ttl.toJavaDuration())

    /**
     * Whether the lease is renewed in the background, at each third of its TTL. Without renewal, the lease ends after
     * its TTL. Default true.
     */
    public fun renew(renew: Boolean): Lock = with { copy(renew = renew) }

    /** The longest time that a lease is held. Then it is lost, and the lock is free. Default: no limit. */
    public fun maxHold(limit: Duration): Lock = with { copy(maxHold = wholeMillis(limit)) }

    @JvmSynthetic
    public fun maxHold(limit: KotlinDuration): Lock = maxHold(limit.toJavaDuration())

    /** How many replicas of the server must have the lock before it is granted or renewed. Default 0. */
    public fun minReplicas(count: Int): Lock = with { copy(minReplicas = count) }

    /**
     * Whether others may hold the lock too if they also set `shared`: a read-write lock. Without `shared`, one writer
     * holds it alone. Default false.
     */
    public fun shared(shared: Boolean): Lock = with { copy(shared = shared) }

    /**
     * How many may hold the lock at a time, 1 to 1024: a semaphore. [Lease.slot] is a holder's slot. By default, one
     * client holds the lock alone.
     */
    public fun slots(count: Int): Lock = with { copy(slots = count) }

    /**
     * How long this client may keep the lock for its own threads and coroutines while another client waits: 1 ms to 1
     * s, such as 20 ms. The next caller gets the lock in microseconds. By default, each release goes to the server.
     */
    public fun linger(limit: Duration): Lock = with { copy(linger = wholeMillis(limit)) }

    @JvmSynthetic
    public fun linger(limit: KotlinDuration): Lock = linger(limit.toJavaDuration())

    /**
     * Whether [withLock] and [Lease.close] wait for the server's answer. Without that wait, a section takes one round
     * trip instead of two. A loss that only the answer shows is then logged, not thrown. `release` always waits.
     * Default true.
     */
    public fun confirmRelease(confirm: Boolean): Lock = with { copy(confirmRelease = confirm) }

    /** A text about the holder that [Client.inspect] shows, such as a host's name: 128 bytes at most. */
    public fun label(label: String): Lock = with { copy(label = label) }

    /**
     * The kind of lock under which it is measured, such as `orders`: 1 to 64 bytes, without an id. A process tells 100
     * groups apart. Default `default`.
     */
    public fun group(group: String): Lock = with { copy(group = group) }

    /**
     * Makes a `java.util.concurrent.locks.Lock` with this name and these options, which its thread may lock again.
     *
     * @param holds The table in which threads find their locks. Default: the client's.
     */
    @JvmOverloads
    public fun reentrant(holds: Holds = client.holds): ThreadLock = ThreadLock(this, holds)

    /** Makes a `ReadWriteLock` with this name and these options, whose threads may lock again. */
    public fun reentrantReadWrite(): ThreadReadWriteLock = ThreadReadWriteLock(this)

    internal val sharing: Sharing get() = Sharing(options.shared, options.slots)

    internal val ttl: Duration get() = options.ttl?.let(Duration::ofMillis) ?: USUAL_TTL

    /** The time after which a lease ends; null if it is renewed. */
    internal val expiry: Duration? get() = ttl.takeUnless { options.renew }

    /** This lock with a timeout that only limits the wait for a taken lock, and never cuts the first attempt short. */
    internal val tryingFirst: Lock by lazy {
        Lock(client, name, options) { kept ->
            val error = LongArray(1)
            ensure(Native.fencelock_options_set_outage_ms(kept, 0, error), error)
        }
    }

    /**
     * Makes this lock expire at a fixed time, or at its [maxHold] if that is earlier. Call it after all other options,
     * and abandon the lease. More than 24 h needs an exclusive lock on Redis.
     */
    @InternalFencelockApi
    @JvmSynthetic
    public fun expireAfter(time: Duration): Lock {
        val expiry = minOf(expiryMillis(time), options.maxHold ?: Long.MAX_VALUE).coerceAtLeast(0)
        return Lock(client, name, options.copy(ttl = null, maxHold = null)) { kept ->
            val error = LongArray(1)
            ensure(Native.fencelock_options_set_expiry_ms(kept, expiry, error), error)
        }
    }

    /** Joins this lock with others. Its lease has theirs ([Lease.next]). */
    internal fun together(others: List<Lock>): Lock = Lock(client, name, options) { kept ->
        for (other in others) {
            val error = LongArray(1)
            val size = other.nameBytes.size.toLong()
            val status = Native.fencelock_options_add_lock(
                kept,
                other.client.handle,
                other.nameBytes,
                size,
                other.nativeOptions,
                error,
            )
            Reference.reachabilityFence(other)
            ensure(status, error)
        }
    }

    /** Makes the lock of a job that runs once for each tick. */
    internal fun once(tick: String, keep: Duration): Lock = Lock(client, name, options) { kept ->
        val (bytes, error) = utf8(tick, "the tick") to LongArray(1)
        ensure(Native.fencelock_options_set_once(kept, bytes, bytes.size.toLong(), wholeMillis(keep), error), error)
    }

    /**
     * Acquires the lock, and waits in the queue if it is taken: without limit, or up to the timeout. Zero makes one
     * attempt. If the coroutine is cancelled, it leaves the queue.
     *
     * @throws AcquireTimeoutException if the time was over, and another client still held the lock
     * @throws UnavailableException if the server can't be reached until the timeout, or for 30 s without one
     */
    @JvmSynthetic
    public suspend fun acquire(timeout: KotlinDuration = KotlinDuration.INFINITE): Lease =
        await(if (timeout.isInfinite()) FOREVER else millis(timeout.toJavaDuration()))

    internal suspend fun acquire(timeout: Duration): Lease = await(millis(timeout))

    private suspend fun await(timeout: Long): Lease {
        val begun = begin(timeout, false)
        try {
            suspendCancellableCoroutine<Unit> { caller -> begun.outcome.whenComplete { _, _ -> caller.resume(Unit) } }
        } catch (cancelled: Throwable) {
            giveUp(begun)
            throw cancelled
        }
        return lease(begun)
    }

    /** Acquires the lock if it is free at this moment. Returns null if another client holds it or waits for it. */
    @JvmSynthetic
    public suspend fun tryAcquire(): Lease? = try {
        acquire(KotlinDuration.ZERO)
    } catch (_: AcquireTimeoutException) {
        null
    }

    /**
     * Acquires the lock, runs an action, and always releases the lock. If the lease is lost, the action is cancelled,
     * and the call fails with [LockLostException].
     */
    @JvmSynthetic
    public suspend fun <T> withLock(
        timeout: KotlinDuration = KotlinDuration.INFINITE,
        action: suspend (Lease) -> T,
    ): T = under(acquire(timeout), action)

    /** Runs an action under a lease, and releases the lease. */
    internal suspend fun <T> under(lease: Lease, action: suspend (Lease) -> T): T {
        var failure: Throwable? = null
        try {
            return coroutineScope {
                lease.whenLost { cancel("the lock was lost") }
                action(lease)
            }
        } catch (thrown: Throwable) {
            failure = thrown
            // The release of a recorded job reports no loss, so the loss that cancelled the action is thrown here.
            val isOwnCancel = thrown is CancellationException && currentCoroutineContext().isActive
            if (isOwnCancel && lease.lostReason != null) lease.check()
            throw thrown
        } finally {
            val isLast = failure == null || (failure is CancellationException && currentCoroutineContext().isActive)
            try {
                withContext(NonCancellable) { lease.leave() }
            } catch (lost: LockLostException) {
                if (isLast) throw lost
            } catch (_: FencelockException) {
                // A release without confirmation is no reason to do the work again.
            }
        }
    }

    /**
     * Acquires the lock, and waits in the queue without limit if it is taken. An interrupt ends the wait, and leaves
     * the queue.
     *
     * @throws UnavailableException if the server can't be reached for 30 s
     */
    @JvmName("acquire")
    @Throws(InterruptedException::class)
    public fun acquireBlocking(): Lease = awaitBlocking(FOREVER)

    /**
     * Acquires the lock, and waits in the queue up to the timeout if it is taken. Zero makes one attempt.
     *
     * @throws AcquireTimeoutException if the time was over, and another client still held the lock
     * @throws UnavailableException if the server can't be reached until the timeout
     */
    @JvmName("acquire")
    @Throws(InterruptedException::class)
    public fun acquireBlocking(timeout: Duration): Lease = awaitBlocking(millis(timeout))

    /**
     * Acquires the lock if it is free at this moment. The result is empty if another client holds it or waits for it.
     */
    @JvmName("tryAcquire")
    @Throws(InterruptedException::class)
    public fun tryAcquireBlocking(): Optional<Lease> = try {
        Optional.of(awaitBlocking(0))
    } catch (_: AcquireTimeoutException) {
        Optional.empty()
    }

    /** Acquires the lock without blocking. If the future is cancelled, it leaves the queue. */
    public fun acquireAsync(): CompletableFuture<Lease> = future(FOREVER)

    /** Acquires the lock without blocking, and waits in the queue up to the timeout. */
    public fun acquireAsync(timeout: Duration): CompletableFuture<Lease> = future(millis(timeout))

    override fun toString(): String = "Lock(${printable(name)})"

    /** Waits in the queue despite interrupts. The thread stays interrupted. */
    internal fun awaitUninterruptibly(timeout: Long): Lease = lease(begin(timeout, mayBlock()))

    internal fun awaitBlocking(timeout: Long): Lease {
        if (Thread.interrupted()) throw InterruptedException()
        val begun = begin(timeout, mayBlock())
        try {
            begun.outcome.get()
        } catch (interrupted: Throwable) {
            // A pool without free threads may also throw here.
            giveUp(begun)
            throw interrupted
        }
        return lease(begun)
    }

    /** Leaves the queue, or releases a lock that was granted at the last moment. */
    private fun giveUp(begun: Begun) {
        begun.cancel()
        begun.span?.cancelled()
        begun.outcome.whenComplete { late, _ -> if (late.failure == null) lease(begun).giveBack() }
    }

    private fun future(timeout: Long): CompletableFuture<Lease> {
        val begun = begin(timeout, false)
        val future = CompletableFuture<Lease>()
        future.whenComplete { _, _ -> begun.cancel() }
        // This does not run on the thread for events, as the caller's next step may block.
        begun.outcome.whenCompleteAsync({ outcome, _ ->
            if (outcome.failure != null) {
                begun.span?.failed(outcome.failure)
                future.completeExceptionally(outcome.failure)
            } else {
                val lease = lease(begun)
                if (!future.complete(lease)) lease.giveBack()
            }
        }, callbacks)
        return future
    }

    /** Returns the lease of an acquire that has its outcome, or throws its failure. */
    private fun lease(begun: Begun): Lease {
        val outcome = begun.outcome.join()
        if (outcome.failure != null) {
            begun.span?.failed(outcome.failure)
            throw outcome.failure
        }
        return Lease(client, name, outcome.lease, outcome.fence, begun.mayWait).also { begun.span?.acquired(it) }
    }

    private fun begin(timeout: Long, mayBlock: Boolean): Begun {
        val source = Spans.source ?: return begin(timeout, mayBlock, null)
        val span = AcquireSpan(source, name, options.group, waits = timeout != 0L)
        try {
            return begin(timeout, mayBlock, span)
        } catch (failure: FencelockException) {
            span.failed(failure)
            throw failure
        }
    }

    private fun begin(timeout: Long, mayBlock: Boolean, span: AcquireSpan?): Begun {
        val number = client.events.number()
        val (native, error) = NativeOutcome() to LongArray(1)
        val status = Native.fencelock_acquire_or_begin(
            client.handle, nameBytes, nameBytes.size.toLong(), timeout, nativeOptions,
            if (mayBlock) 1 else 0, number, native.numbers, error,
        )
        // The options must not be freed before this point.
        Reference.reachabilityFence(this)
        ensure(status, error)
        if (native.cancel == 0L) return Begun(CompletableFuture.completedFuture(native.read()), 0, span)
        val outcome = client.events.outcome(number)
        outcome.whenComplete { _, _ ->
            Native.fencelock_cancel_free(native.cancel)
            // A garbage-collected client ends its waits.
            Reference.reachabilityFence(client)
        }
        return Begun(outcome, native.cancel, span)
    }
}

/** An acquire that has begun. */
private class Begun(val outcome: CompletableFuture<Outcome>, private val token: Long, val span: AcquireSpan?) {
    /** False if the first attempt has decided, on the caller's thread. */
    val mayWait: Boolean get() = token != 0L

    /** Cancels the acquire, unless it has an outcome. */
    fun cancel() {
        if (token != 0L) Native.fencelock_cancel_fire(token, null)
    }
}

/** Converts a time for an option. The option refuses a time that is too long. */
internal fun wholeMillis(time: Duration): Long =
    if (time.seconds > Long.MAX_VALUE / 2000) Long.MAX_VALUE else time.toMillis()

/** Rounds up to ms, so that a short time does not become zero. */
internal fun millis(time: Duration): Long = when {
    time.isNegative -> 0

    // Some programs pass such a time to wait without limit.
    time.seconds > Long.MAX_VALUE / 2000 -> FOREVER

    else -> time.plusNanos(999_999).toMillis()
}
