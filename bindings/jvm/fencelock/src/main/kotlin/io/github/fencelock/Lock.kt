package io.github.fencelock

import io.github.fencelock.generated.LockOptions
import io.github.fencelock.generated.acquireInTransaction
import kotlinx.coroutines.suspendCancellableCoroutine
import java.lang.ref.Reference
import java.time.Duration
import java.util.Optional
import java.util.concurrent.CompletableFuture
import kotlin.coroutines.resume
import kotlin.time.toJavaDuration
import io.github.fencelock.generated.TransactionAcquire as AcquirePlan
import kotlin.time.Duration as KotlinDuration

/**
 * A lock's name and options, from [Client.lock]. Acquiring it gives a [Lease]. Waiters get the lock in the order of
 * their arrival.
 *
 * A `Lock` is immutable and thread-safe, and each option returns a new one. Keep it, and acquire it as often as needed.
 *
 * ```java
 * Lock lock = client.lock("invoice-17").ttl(Duration.ofSeconds(30));
 * try (Lease lease = lock.acquire(Duration.ofSeconds(5))) {
 *   System.out.println("writing with fencing token " + lease.getFence());
 * } catch (AcquireTimeoutException timeout) {
 *   System.out.println("another client still holds the lock");
 * }
 * ```
 *
 * In Kotlin, [acquire], [tryAcquire] and [withLock] suspend, and functions that end in `Blocking` block. In Java, the
 * blocking ones have the names without `Blocking`, and there is [acquireAsync].
 *
 * ```kotlin
 * client.lock("invoice-17", ttl = 30.seconds).withLock(timeout = 5.seconds) { lease ->
 *     println("writing with fencing token ${lease.fence}")
 * }
 * ```
 *
 * Locks are not reentrant: a thread that already holds the lock waits for itself. [reentrant] returns one that is.
 *
 * A lock that is released inside a transaction of Spring stays held until that transaction ends: see [untilCommit].
 */
public class Lock private constructor(
    internal val client: Client,
    /** The lock's name, without the client's prefix. */
    public val name: String,
    private val options: LockOptions,
    /** Makes the C library's options, which may include some that [LockOptions] lacks. */
    makeNativeOptions: () -> NativeOptions = { sharedOptions(options) },
) {
    internal constructor(client: Client, name: String) : this(client, name, LockOptions())

    private val nameBytes = utf8(name, "the name")

    private val nativeOptions: NativeOptions by lazy(makeNativeOptions)

    private inline fun with(change: LockOptions.() -> LockOptions) = Lock(client, name, options.change())

    /**
     * How long a crashed holder blocks the others: 50 ms to 1 h, without [renew] to 24 h. Default 10 s, on
     * Kubernetes 30 s.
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

    /** How many replicas of the server must have the lock before it is granted or renewed. Default: the URL's, or 0. */
    public fun minReplicas(count: Int): Lock = with { copy(minReplicas = count) }

    /**
     * Whether others may hold the lock too if they also set `shared`: a read-write lock. Without `shared`, one writer
     * holds it alone. Default false.
     */
    public fun shared(shared: Boolean): Lock = with { copy(shared = shared) }

    /**
     * How many holders the lock may have at a time, 1 to 1024: a semaphore. [Lease.slot] is a holder's slot. By
     * default, one client holds the lock alone.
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
     * Whether [withLock] and [Lease.close] wait for the server's response. Without that wait, a critical section takes
     * one round trip instead of two. A loss that only the response shows is then logged, not thrown. `release` always
     * waits. Default true.
     */
    public fun confirmRelease(confirm: Boolean): Lock = with { copy(confirmRelease = confirm) }

    /** A text about the holder that [Client.inspect] shows: 128 bytes at most. Default: host and process id. */
    public fun label(label: String): Lock = with { copy(label = label) }

    /**
     * The name under which the lock appears in metrics, such as `orders`: 1 to 64 bytes. Leave IDs out of it, as a
     * process tracks at most 100 groups. Default `default`.
     */
    public fun group(group: String): Lock = with { copy(group = group) }

    /**
     * Whether a wait without a timeout continues through an outage of any length. Default false: it throws an
     * [UnavailableException] after 30 s without the server.
     */
    public fun outlastOutage(outlast: Boolean): Lock = with { copy(outlastOutage = outlast) }

    /**
     * Whether a lease that is released inside a transaction of Spring stays held until that transaction ends. Default
     * true. Turn it off for a lock that protects no rows. Hooks and listeners that were registered under the lock still
     * run under it. A read-only transaction keeps a lease only for those.
     *
     * With it, the same transaction gets the same lease again, and its commit fails with a [LockLostException] if the
     * lease has ended. [maxHold] and an unrenewed TTL end it no sooner than a minute after its release. A request that
     * can't share the lease, as a writer after a reader, throws a [WouldDeadlockException]. A wait without a timeout
     * throws an [AcquireTimeoutException] after 20 s, if it is inside a transaction or if a transaction of this process
     * keeps the lock.
     *
     * The writes of an `afterCommit` hook or a transactional listener commit when Spring resets the JDBC connection.
     * So a lock that is released there stays held until a few milliseconds after that.
     *
     * If Hibernate's session has loaded an entity before the acquire, as with `open-in-view`, its first `find` under
     * the lock reads the row again, and sets the properties that have changed there. That is unsafe if the entity is
     * read-only or has a `@PostLoad`, if its optimistic lock has changed, if the program has changed the same property,
     * or if the value is mutable, as is an embedded object that is no record. Unless the program refreshes the entity,
     * the commit then throws an `OptimisticLockingFailureException`. Outside a transaction, the `find` throws it. A row
     * that an `@SQLRestriction` hides is not found, or is refused if none of its properties has changed. A converted or
     * JSON value has changed if both `equals` and its stored form say so. A column that is not updatable is always set,
     * and never refused. What `@PostLoad` has derived from it stays stale.
     *
     * The `find` also compares each loaded collection and each inverse one-to-one with the database, at one query
     * apiece. It is refused in the same way if one differs: through another session, the program's own SQL, or a
     * filtered fetch join. A difference passes if the session already had the other entity's new state at the acquire.
     *
     * `getReference` and a flush of its changes update an entity, too, as does a JPQL or criteria query in a
     * transaction if the session has at most 20 older entities of its tables. None is ever refused, so where an update
     * is unsafe, the entity stays stale, and its flush overwrites what others have written, such as a list's rows. Also
     * stale are arrays, collections under a `@Filter`, embedded objects that contain a collection, references that are
     * not updatable or have a composite key, and entities that have an `@Any` or are only reached through others.
     *
     * fencelock sees the transactions of the releasing thread, and no reactive ones.
     */
    public fun untilCommit(keep: Boolean): Lock = with { copy(untilCommit = keep) }

    /**
     * Returns a reentrant `java.util.concurrent.locks.Lock` with this name and these options.
     *
     * @param holds The table that records which locks each thread holds. Default: the client's.
     */
    @JvmOverloads
    public fun reentrant(holds: Holds = client.holds): ThreadLock = ThreadLock(this, holds)

    /** Returns a reentrant `ReadWriteLock` with this name and these options. */
    public fun reentrantReadWrite(): ThreadReadWriteLock = ThreadReadWriteLock(this)

    internal val sharing: Sharing get() = Sharing(options.shared, options.slots)

    internal val ttl: Duration get() = options.ttl?.let(Duration::ofMillis) ?: client.defaultTtl

    /** The time after which a lease ends; null if it is renewed. */
    internal val expiry: Duration? get() = ttl.takeUnless { options.renew }

    /** This lock with a timeout that only limits the wait for a taken lock, and never cuts the first attempt short. */
    internal val withFullFirstAttempt: Lock by lazy {
        Lock(client, name, options) { sharedOptions(options, outage = 0) }
    }

    /**
     * Marks this lock as a drop-in's. Spring Integration's registry can call this, as it is written in Java, which
     * ignores `internal`.
     */
    @JvmName("asDropIn")
    internal fun asDropIn(): Lock = with { copy(dropIn = true) }

    /**
     * Marks this lock as that of a drop-in for another lock library. As in that library, it is granted even on a Redis
     * that may evict it, and a transaction does not delay its release.
     */
    @InternalFencelockApi
    @JvmSynthetic
    public fun forDropIn(): Lock = asDropIn()

    /** Marks this lock as an election's. A candidate's wait then gets no default timeout, even inside a transaction. */
    internal fun forCampaign(): Lock = with { copy(campaign = true) }

    internal val followsTransactions: Boolean get() = options.untilCommit && !options.dropIn

    /**
     * Makes this lock expire at a fixed time, or at its [maxHold] if that is earlier. Call it after all other options,
     * and abandon the lease. More than 24 h needs an exclusive lock on Redis.
     */
    @InternalFencelockApi
    @JvmSynthetic
    public fun expireAfter(time: Duration): Lock {
        val expiry = minOf(expiryMillis(time), options.maxHold ?: Long.MAX_VALUE).coerceAtLeast(0)
        val others = options.copy(ttl = null, maxHold = null)
        return Lock(client, name, others) { sharedOptions(others, expiry = expiry) }
    }

    /** Whether the server keeps an expiry without its holder. A lease on ZooKeeper ends with its session. */
    @InternalFencelockApi
    @JvmSynthetic
    public fun canExpire(): Boolean = client.expiries != ExpirySupport.SESSION

    /** Whether the server can bring the expiry of an exclusive lock forward, which only Redis can. */
    @InternalFencelockApi
    @JvmSynthetic
    public fun canShortenExpiry(): Boolean = client.expiries == ExpirySupport.STORED

    /** Throws an [UnsupportedException] with this advice unless [canExpire]. */
    @InternalFencelockApi
    @JvmSynthetic
    public fun checkCanExpire(advice: String) {
        if (canExpire()) return
        val what = "ZooKeeper can't keep the lock ${printable(name)} for a fixed time, as it ends with its session"
        throw UnsupportedException("$what; $advice").forLock(name)
    }

    /** Returns a lock whose acquire also acquires the others. [Lease.next] returns their leases. */
    internal fun combinedWith(others: List<Lock>): Lock = Lock(client, name, options) {
        others.fold(NativeOptions(options)) { all, other -> all.set(other::addTo) }
    }

    private fun addTo(all: Long, error: LongArray): Int {
        val size = nameBytes.size.toLong()
        val status = Native.fencelock_options_add_lock(all, client.handle, nameBytes, size, nativeOptions.handle, error)
        Reference.reachabilityFence(this)
        return status
    }

    /** Returns a lock whose acquire adopts a detached lease. The text is a secret, so its options are not cached. */
    internal fun adopting(text: String): Lock = Lock(client, name, options) {
        val bytes = utf8(text, "the text")
        NativeOptions(options).set { handle, error ->
            Native.fencelock_options_set_adopt(handle, bytes, bytes.size.toLong(), error)
        }
    }

    /** Returns the lock of a job that runs once for each tick. A finished job is remembered for `keep`. */
    internal fun once(tick: String, keep: Duration): Lock = Lock(client, name, options) {
        val bytes = utf8(tick, "the tick")
        NativeOptions(options).set { handle, error ->
            Native.fencelock_options_set_once(handle, bytes, bytes.size.toLong(), wholeMillis(keep), error)
        }
    }

    /** Returns the lock of a job that runs once in each period. */
    internal fun every(period: Duration): Lock = Lock(client, name, options) {
        NativeOptions(options).set { handle, error ->
            Native.fencelock_options_set_every_ms(handle, wholeMillis(period), error)
        }
    }

    /**
     * Acquires the lock, and waits in the queue if it is taken: without limit, or up to the timeout. Zero makes one
     * attempt. If the coroutine is cancelled, it leaves the queue.
     * A recovery pause of Redis can add up to 1.2 s to the timeout, once.
     *
     * @throws AcquireTimeoutException if the timeout expired while another client still held the lock
     * @throws UnavailableException if the server can't be reached until the timeout, or for 30 s without one
     */
    @JvmSynthetic
    public suspend fun acquire(timeout: KotlinDuration = KotlinDuration.INFINITE): Lease =
        tracingCallers { awaitSuspending(millis(timeout)) }

    internal suspend fun acquire(timeout: Duration): Lease = tracingCallers { awaitSuspending(millis(timeout)) }

    private suspend fun awaitSuspending(timeout: Long): Lease = borrowOr(timeout) { requestSuspending(it) }

    /** Acquires the lock from the server. Unlike [borrowOr], it never reuses a lease that a transaction keeps. */
    internal suspend fun requestSuspending(timeout: Long): Lease =
        awaitAccepted(beginAcquire(timeout, false)) { outcome ->
            suspendCancellableCoroutine<Unit> { caller -> outcome.whenComplete { _, _ -> caller.resume(Unit) } }
        }

    /** Acquires the lock if it is free at this moment. Returns null if another client holds it or waits for it. */
    @JvmSynthetic
    public suspend fun tryAcquire(): Lease? = tracingCallers {
        try {
            awaitSuspending(TRY)
        } catch (_: AcquireTimeoutException) {
            null
        }
    }

    /**
     * Acquires the lock as [acquire] does, runs an action, and always releases the lock. Returns the action's result.
     * If the lease is lost, the action is cancelled, and the call fails with [LockLostException].
     */
    @JvmSynthetic
    public suspend fun <T> withLock(
        timeout: KotlinDuration = KotlinDuration.INFINITE,
        action: suspend (Lease) -> T,
    ): T = runWithLease(acquire(timeout), action)

    /** Runs an action under a lease, and releases the lease. */
    internal suspend fun <T> runWithLease(lease: Lease, action: suspend (Lease) -> T): T =
        reportingFailure(listOf(lease)) { runScope(lease::addLossListener, lease::leave) { action(lease) } }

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
     * A recovery pause of Redis can add up to 1.2 s, once.
     *
     * @throws AcquireTimeoutException if the timeout expired while another client still held the lock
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
        Optional.of(awaitBlocking(TRY))
    } catch (_: AcquireTimeoutException) {
        Optional.empty()
    }

    /**
     * Acquires the lock without blocking, and waits in the queue without limit. Cancelling the future leaves the queue.
     * The future fails with the errors of [acquireBlocking].
     */
    public fun acquireAsync(): CompletableFuture<Lease> = acquireAsFuture(FOREVER)

    /** Acquires the lock without blocking, and waits in the queue up to the timeout. */
    public fun acquireAsync(timeout: Duration): CompletableFuture<Lease> = acquireAsFuture(millis(timeout))

    override fun toString(): String = "Lock(${printable(name)})"

    /** Waits in the queue despite interrupts. The thread stays interrupted. */
    internal fun awaitUninterruptibly(timeout: Long): Lease =
        borrowOr(timeout) { limit -> awaitAccepted(beginAcquire(limit, mayBlock())) { it.join() } }

    /** As [acquireBlocking], for work that will run in these transactions only. The Spring starter calls it. */
    @JvmName("acquireIn")
    @Throws(InterruptedException::class)
    internal fun acquireIn(bound: List<SpringTransaction>, timeout: Duration?): Lease =
        awaitBlocking(if (timeout == null) FOREVER else millis(timeout), bound)

    internal fun awaitBlocking(timeout: Long, bound: List<SpringTransaction> = joinedTransactions()): Lease {
        if (Thread.interrupted()) throw InterruptedException()
        return borrowOr(timeout, bound) { requestBlocking(it) }
    }

    /** Acquires the lock from the server. Unlike [borrowOr], it never reuses a lease that a transaction keeps. */
    internal fun requestBlocking(timeout: Long): Lease = awaitAccepted(beginAcquire(timeout, mayBlock())) { it.get() }

    /** Returns a lease that a transaction of this thread keeps, or else calls `request` with the timeout to use. */
    private inline fun borrowOr(
        timeout: Long,
        bound: List<SpringTransaction> = joinedTransactions(),
        request: (Long) -> Lease,
    ): Lease {
        val inside = beginInTransactions(listOf(this), timeout, bound)
        inside?.lent?.single()?.let { return it }
        val views = viewsBefore(this)
        val lease = if (inside == null) request(timeout) else inside.givingBackOnFailure { request(inside.timeout) }
        views.forEach { it.noteGrant(lease) }
        return lease
    }

    /**
     * Asks the core whether one of these transactions, given by [Transaction.number], keeps a lease of this lock that
     * an acquire can reuse. The result has that lease, if any, and the default timeout of a wait inside a transaction.
     */
    internal fun prepareAcquire(transactions: List<Long>): AcquirePlan = try {
        callUniffi { acquireInTransaction(transactions, client.handle, name, nativeOptions.handle) }
    } finally {
        // The options must not be freed before this point.
        Reference.reachabilityFence(this)
    }

    /** Calls `wait` for the outcome of an acquire, and again each time that the engine resumes the acquire. */
    private inline fun awaitAccepted(first: PendingAcquire, wait: (CompletableFuture<Outcome>) -> Unit): Lease {
        var pending = first
        while (true) {
            try {
                wait(pending.outcome)
            } catch (cancelled: Throwable) {
                // This is a cancellation, an interrupt, or the error of a ForkJoinPool that is out of threads.
                cancelAcquire(pending)
                throw cancelled
            }
            pending = resumeIfEnded(pending) ?: return toLease(pending)
        }
    }

    /**
     * Returns the resumed acquire if the granted lease has already ended, and null if the outcome is final. A coroutine
     * or a virtual thread may be scheduled long after its grant.
     */
    private fun resumeIfEnded(pending: PendingAcquire): PendingAcquire? {
        val outcome = pending.outcome.join()
        if (!pending.mayWait || outcome.failure != null) return null
        val (callId, cancel, error) = Triple(client.events.nextCallId(), LongArray(1), LongArray(1))
        val status = Native.fencelock_accept_or_resume(outcome.lease, callId, cancel, error)
        if (status == 0 && cancel[0] == 0L) return null
        Native.fencelock_lease_free(outcome.lease)
        if (status == 0) return trackAcquire(callId, cancel[0], pending.span)
        return PendingAcquire(CompletableFuture.completedFuture(Outcome(0, 0, takeException(error))), 0, pending.span)
    }

    /** Leaves the queue, or releases a lock that was granted at the last moment. */
    private fun cancelAcquire(pending: PendingAcquire) {
        pending.cancel()
        pending.span?.cancelled()
        pending.outcome.whenComplete { late, _ -> if (late.failure == null) toLease(pending).releaseNoWait() }
    }

    private fun acquireAsFuture(timeout: Long): CompletableFuture<Lease> {
        val inside = try {
            beginInTransactions(listOf(this), timeout)
        } catch (refused: RuntimeException) {
            return CompletableFuture.failedFuture(refused)
        }
        inside?.lent?.single()?.let { return CompletableFuture.completedFuture(it) }
        val views = viewsBefore(this, isAsync = true)
        val pending = beginAcquire(inside?.timeout ?: timeout, false)
        val site = CallSite()
        val future = CompletableFuture<Lease>()
        future.whenComplete { _, _ -> pending.cancel() }
        // The future is not completed on the event thread, as the caller's dependent actions may block.
        pending.outcome.whenCompleteAsync({ outcome, _ ->
            if (outcome.failure != null) {
                pending.span?.failed(outcome.failure)
                future.completeExceptionally(site.addTo(inside?.explain(outcome.failure) ?: outcome.failure))
            } else {
                val lease = toLease(pending)
                views.forEach { it.noteGrant(lease) }
                if (!future.complete(lease)) lease.releaseNoWait()
            }
        }, callbackPool)
        return future
    }

    /** Returns the lease of a completed acquire, or throws its failure. */
    private fun toLease(pending: PendingAcquire): Lease {
        val outcome = pending.outcome.join()
        if (outcome.failure != null) {
            pending.span?.failed(outcome.failure)
            throw outcome.failure.withCallerFrames()
        }
        return Lease(client, name, outcome.lease, outcome.fence, options.dropIn).also { pending.span?.acquired(it) }
    }

    private fun beginAcquire(timeout: Long, mayBlock: Boolean): PendingAcquire {
        val source = Spans.source ?: return beginAcquire(timeout, mayBlock, null)
        val span = AcquireSpan(source, name, options.group, waits = timeout != 0L && timeout != TRY)
        try {
            return beginAcquire(timeout, mayBlock, span)
        } catch (failure: FencelockException) {
            span.failed(failure)
            throw failure
        }
    }

    private fun beginAcquire(timeout: Long, mayBlock: Boolean, span: AcquireSpan?): PendingAcquire {
        val callId = client.events.nextCallId()
        val (native, error) = NativeOutcome() to LongArray(1)
        val size = nameBytes.size.toLong()
        val blocks = if (mayBlock) 1 else 0
        val status = if (timeout == TRY) {
            Native.fencelock_try_acquire_or_begin(
                client.handle,
                nameBytes,
                size,
                nativeOptions.handle,
                blocks,
                callId,
                native.numbers,
                error,
            )
        } else {
            Native.fencelock_acquire_or_begin(
                client.handle, nameBytes, size, timeout, nativeOptions.handle, blocks, callId, native.numbers, error,
            )
        }
        // The options must not be freed before this point.
        Reference.reachabilityFence(this)
        checkStatus(status, error)
        if (native.cancel == 0L) return PendingAcquire(CompletableFuture.completedFuture(native.read()), 0, span)
        return trackAcquire(callId, native.cancel, span)
    }

    /** Returns the pending acquire for a call that an event will complete. `cancel` is its cancellation handle. */
    private fun trackAcquire(callId: Long, cancel: Long, span: AcquireSpan?): PendingAcquire {
        val outcome = client.events.outcome(callId)
        outcome.whenComplete { _, _ ->
            Native.fencelock_cancel_free(cancel)
            // Keep the client alive until here, as collecting it would end the wait.
            Reference.reachabilityFence(client)
        }
        return PendingAcquire(outcome, cancel, span)
    }
}

/** An acquire that has started. `token` is its cancellation handle, or 0 if it completed at once. */
private class PendingAcquire(val outcome: CompletableFuture<Outcome>, private val token: Long, val span: AcquireSpan?) {
    /** False if the acquire completed on the caller's thread. */
    val mayWait: Boolean get() = token != 0L

    /** Cancels the acquire, unless it has already completed. */
    fun cancel() {
        if (token != 0L) Native.fencelock_cancel_fire(token, null)
    }
}

/** Converts an option's duration to ms. An overflow becomes `Long.MAX_VALUE`, which the engine rejects as too long. */
internal fun wholeMillis(time: Duration): Long =
    if (time.seconds > Long.MAX_VALUE / 2000) Long.MAX_VALUE else time.toMillis()

internal fun millis(time: KotlinDuration): Long = if (time.isInfinite()) FOREVER else millis(time.toJavaDuration())

/** Rounds up to ms, so that a short time does not become zero. */
internal fun millis(time: Duration): Long = when {
    time.isNegative -> 0

    // Some programs pass a huge duration to wait without limit.
    time.seconds > Long.MAX_VALUE / 2000 -> FOREVER

    else -> time.plusNanos(999_999).toMillis()
}
