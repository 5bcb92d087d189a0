package io.github.fencelock

import java.time.Duration
import java.util.concurrent.TimeUnit
import java.util.concurrent.atomic.AtomicLong
import java.util.concurrent.locks.Condition
import java.util.concurrent.locks.ReadWriteLock

/** The longest TTL of a lease without renewal. */
private val MAX_TTL = Duration.ofHours(24)

/** Each release writes this, and each acquire reads it, to order them in Java's memory model as a local lock would. */
private val memoryBarrier = AtomicLong()

/**
 * A `java.util.concurrent.locks.Lock` for all processes, from [Lock.reentrant]. It belongs to the thread that has
 * locked it. That thread may lock it again, through any object with the same client and name, and must unlock as often.
 *
 * If a thread ends without unlocking, a renewed lock stays held until its client closes.
 *
 * It is fair: [tryLock] does not overtake waiters. Each function that locks throws the errors of
 * [Lock.acquireBlocking], such as [UnavailableException].
 *
 * A lock can be lost. [isHeldByCurrentThread] is then false, [unlock] throws, and locking acquires a new lease.
 *
 * The functions with a `leaseTime` are those of Redisson's `RLock`. The lock is then not renewed, and stays taken until
 * it is unlocked or expires, also if the process ends. A `leaseTime` is rounded up to 50 ms, and zero or less means
 * none. More than 24 h needs an exclusive lock on Redis, and ZooKeeper and Kubernetes support no `leaseTime`. In
 * these cases the call throws an [UnsupportedException].
 *
 * A lock that is unlocked inside a transaction of Spring stays held until that ends, as [Lock.untilCommit] describes,
 * so [lock] can throw an [AcquireTimeoutException]. With a `leaseTime`, that needs a lock that was also taken inside
 * the transaction. Until the transaction ends, locking again restarts the first `leaseTime`, not a new one.
 *
 * It differs from Redisson's `RLock` in these ways:
 * - It is not an `RLock`, and has no `…Async` methods, listeners or thread ids. In asynchronous code, use
 *   `acquireAsync()`, whose lease belongs to no thread.
 * - A Redis that may evict a lock is refused, unless you set `danger_accept_unsafe_server`.
 * - A thread's first acquire decides whether the lock is renewed; re-entering doesn't change that. If the lock is not
 *   renewed, re-entering with a `leaseTime` restarts the countdown from that value. Redisson adds the new `leaseTime`
 *   to a write lock's remaining time, but fencelock doesn't. On Redis, re-entering a plain lock with a small
 *   `leaseTime` can shorten its remaining time. Re-entering never shortens the remaining time of a read-write lock, or
 *   of a lock on another store.
 * - During an outage, `isHeldByCurrentThread` returns true until the lock has expired by the client's own clock. The
 *   method doesn't throw, as that would skip the `unlock` in `if (lock.isHeldByCurrentThread()) lock.unlock()`.
 * - On a read-write lock, `isLocked` and `forceUnlock` apply to the writer and to every reader.
 * - A lock that you took without a `leaseTime` argument is released when its client is closed.
 * - A full Redis causes an `UnavailableException` with Redis's `OOM` text, not the exception of Redisson or of your
 *   Redis client.
 */
public class ThreadLock internal constructor(
    private val lock: Lock,
    private val holds: Holds,
    /** Whether locking again may shorten a lease time. It does in Redisson, except for a read-write lock. */
    private val mayShorten: Boolean = lock.sharing.isExclusive,
) : java.util.concurrent.locks.Lock {
    private val client = lock.client
    private val sharing = lock.sharing

    /** The lock's name, without the client's prefix. */
    public val name: String get() = lock.name

    /** This thread's hold, even if the lock was lost; null if the thread has not locked. */
    public val hold: Hold? get() = currentHold

    private val currentHold: ThreadHold? get() = holds.find(client, name)?.takeIf { sharing in it.counts }

    /**
     * The fencing token, which stays the same when the thread locks again.
     *
     * @throws IllegalMonitorStateException if this thread has not locked
     */
    public val fence: Long get() = (currentHold ?: throw notOwnerError()).fence

    /** How often this thread has locked without unlocking; 0 if the lock was lost. It queries the server. */
    public val holdCount: Int get() = currentHold?.takeIf { it.isConfirmed() }?.counts?.get(sharing) ?: 0

    /**
     * Whether this thread holds the lock at this moment. If the thread has locked, it queries the server. Without a
     * response, the result is that of [Hold.isHeld], which needs no round trip.
     */
    public val isHeldByCurrentThread: Boolean get() = holdCount > 0

    /** Whether any client holds a lock of this name, as a reader or a writer. It queries the server. */
    public val isLocked: Boolean get() = uninterruptibly { client.inspect(name) }.holders.isNotEmpty()

    /** Waits for the lock without limit. After an interrupt, the thread keeps its place and stays interrupted. */
    override fun lock(): Unit = lock(0, TimeUnit.SECONDS)

    /** Locks as [lock], for a fixed time. */
    public fun lock(leaseTime: Long, unit: TimeUnit) {
        acquireOrReenter(FOREVER, toFixedExpiry(leaseTime, unit), isInterruptible = false)
    }

    /** Waits for the lock without limit. An interrupt ends the wait, and leaves the queue. */
    @Throws(InterruptedException::class)
    override fun lockInterruptibly(): Unit = lockInterruptibly(0, TimeUnit.SECONDS)

    /** Locks as [lockInterruptibly], for a fixed time. */
    @Throws(InterruptedException::class)
    public fun lockInterruptibly(leaseTime: Long, unit: TimeUnit) {
        acquireOrReenter(FOREVER, toFixedExpiry(leaseTime, unit), isInterruptible = true)
    }

    /** Makes one attempt, even if the thread is interrupted. */
    override fun tryLock(): Boolean = acquireOrReenter(0, null, isInterruptible = false)

    /** Waits for a taken lock up to this time, which never cuts the first attempt short. Zero or less: no wait. */
    @Throws(InterruptedException::class)
    override fun tryLock(time: Long, unit: TimeUnit): Boolean = tryLock(time, 0, unit)

    /** Waits for the lock up to `waitTime`, and holds it for a fixed time. */
    @Throws(InterruptedException::class)
    public fun tryLock(waitTime: Long, leaseTime: Long, unit: TimeUnit): Boolean = acquireOrReenter(
        millis(Duration.ofNanos(unit.toNanos(waitTime))),
        toFixedExpiry(leaseTime, unit),
        isInterruptible = true,
    )

    /**
     * Undoes one `lock`, and releases the lock at the last one. A release that the server did not confirm is only
     * logged.
     *
     * @throws IllegalMonitorStateException if this thread has not locked, or has lost the lock. After a loss, the cause
     * is a [LockLostException]
     */
    override fun unlock() {
        val hold = currentHold ?: throw unlockError(notOwnerError().message)
        hold.counts.compute(sharing) { _, count -> count?.minus(1)?.takeIf { it > 0 } }
        try {
            if (hold.counts.isNotEmpty()) return hold.checkLocally()
            holds.remove(client, name)
            memoryBarrier.incrementAndGet()
            hold.release()
        } catch (lost: LockLostException) {
            throw unlockError(lost.message).apply { initCause(lost) }
        }
    }

    /** Queries how long the lock would last without renewal, in ms: -2 if it is free, -1 if it never expires. */
    public fun remainTimeToLive(): Long {
        val times = uninterruptibly { client.inspect(name) }.holders.map { it.remaining.orElse(null) ?: return -1 }
        return times.maxOrNull()?.toMillis() ?: -2
    }

    /** Takes the lock away from its holders, as [Client.forceRelease]. Returns whether it was held. */
    public fun forceUnlock(): Boolean = uninterruptibly { client.forceRelease(name) }

    /** Always throws an [UnsupportedOperationException], as a signal would not reach other processes. */
    override fun newCondition(): Condition =
        throw UnsupportedOperationException("a distributed lock has no conditions; wait on a queue or a topic instead")

    override fun toString(): String = "ThreadLock(${printable(name)})"

    private fun notOwnerError() = IllegalMonitorStateException("this thread does not hold the lock ${printable(name)}")

    /** The message begins as Redisson's, which programs look for. */
    private fun unlockError(why: String?) =
        IllegalMonitorStateException("attempt to unlock lock, not locked by current thread; $why")

    private fun toFixedExpiry(leaseTime: Long, unit: TimeUnit): Duration? =
        if (leaseTime > 0) Duration.ofMillis(unit.toMillis(leaseTime)) else null

    private fun acquireOrReenter(timeout: Long, leaseTime: Duration?, isInterruptible: Boolean): Boolean {
        if (isInterruptible && Thread.interrupted()) throw InterruptedException()
        val expiry = leaseTime ?: lock.expiry
        val held = holds.find(client, name)
        if (held != null && held.isHeld && !mayReenter(held)) {
            if (timeout != FOREVER) return false
            val advice = "as a reader or in a slot, and would wait for itself; unlock that first"
            throw WouldDeadlockException("this thread holds the lock ${printable(name)} $advice").forLock(name)
        }
        val hold =
            held?.takeIf { renewOrForget(it, expiry) } ?: acquire(timeout, expiry, isInterruptible) ?: return false
        hold.counts.merge(sharing, 1, Math::addExact)
        return true
    }

    /** Whether a thread with this hold may reenter: it already holds the lock in the same mode, or exclusively. */
    private fun mayReenter(hold: ThreadHold) = sharing in hold.counts || hold.counts.keys.any { it.isExclusive }

    /** Renews a hold at a reentry, and restarts a fixed expiry as Redisson does. A lost hold gives false. */
    private fun renewOrForget(hold: ThreadHold, expiry: Duration?): Boolean = try {
        if (expiry != null && mayShorten) hold.expireAfter(expiry) else hold.renew(expiry ?: lock.ttl)
        true
    } catch (ended: FencelockException) {
        if (ended !is LockLostException && ended !is NotHeldException) throw ended
        holds.remove(client, name)
        hold.discard()
        false
    }

    @OptIn(InternalFencelockApi::class)
    private fun acquire(timeout: Long, expiry: Duration?, isInterruptible: Boolean): ThreadHold? {
        if (expiry != null) lock.checkCanExpire("use the option maxHold")
        // A transaction can keep only a `Lease`. So a lock with a lease time is held as a `Lease` until that
        // transaction ends, and gets its fixed expiry then.
        val keeper = if (expiry != null && lock.followsTransactions) joinedTransactions().lastOrNull() else null
        val wanted = when {
            expiry == null -> lock.withFullFirstAttempt
            keeper == null -> lock.expireAfter(expiry)
            else -> lock.renew(false).ttl(Duration.ofMillis(expiryMillis(minOf(expiry, MAX_TTL)))).withFullFirstAttempt
        }
        val lease = try {
            if (isInterruptible) wanted.awaitBlocking(timeout) else wanted.awaitUninterruptibly(timeout)
        } catch (timedOut: AcquireTimeoutException) {
            // Inside a transaction, even an endless wait gets a default timeout. `lock()` can't return false, so throw.
            if (timeout == FOREVER) throw timedOut
            return null
        }
        val hold = if (expiry == null || keeper != null) LeaseHold(lease) else ExpiringHold(lease)
        memoryBarrier.get()
        holds.add(client, name, hold)
        if (expiry == null) return hold
        // A hold with a lease time outlasts its `Lease`.
        viewsBefore(lock).forEach { it.noteGrant(name) { holds.find(client, name)?.isHeld == true } }
        keeper?.kept?.postpone { leaveToServer(hold, lease, expiry) }
        return hold
    }

    /** Gives a lock with a lease time its fixed expiry, if it is still locked at the end of its transaction. */
    private fun leaveToServer(hold: ThreadHold, lease: Lease, expiry: Duration) {
        if (holds.find(client, name) !== hold || !hold.isHeld) return
        val needsExpiry = lease.wasKept || expiry > MAX_TTL
        val expiring = ExpiringHold(lease).apply { counts += hold.counts }
        holds.add(client, name, expiring)
        if (needsExpiry) expiring.expireAfter(expiry)
    }
}

/**
 * A `ReadWriteLock` for all processes, made by [Lock.reentrantReadWrite]. Both locks are [ThreadLock]s.
 *
 * The writer may also take the read lock, and then unlock the write lock. It keeps other readers out until it has
 * unlocked both. A reader can't take the write lock: `tryLock` returns false at once, and `lock` throws a
 * [WouldDeadlockException].
 */
public class ThreadReadWriteLock internal constructor(lock: Lock) : ReadWriteLock {
    private val reader = lock.shared(true).reentrant()
    private val writer = ThreadLock(lock.shared(false), lock.client.holds, mayShorten = false)

    override fun readLock(): ThreadLock = reader

    override fun writeLock(): ThreadLock = writer
}
