package io.github.fencelock

import java.time.Duration
import java.util.Optional
import kotlin.time.Duration as KotlinDuration

/**
 * Up to 10,000 locks that are held together: all or none. [Client.lockAll] makes it.
 *
 * In Kotlin, the functions suspend, and those that end in `Blocking` block. In Java, the blocking ones have the names
 * without `Blocking`.
 */
public class Locks internal constructor(given: List<Lock>) {
    /** A copy of the given locks, as the program may change its list later. */
    private val locks = given.toList()

    private val first = locks.firstOrNull()?.combinedWith(locks.drop(1))
        ?: throw InvalidArgumentException("lockAll was given no locks; give at least one")

    /**
     * Acquires all locks, and waits in the queue of each that is taken: without limit, or up to the timeout for all
     * together. Zero makes one attempt. The leases are in the order of the locks. The errors are those of
     * [Lock.acquire]. They name the lock that was unavailable, and no lock is held afterwards.
     */
    @JvmSynthetic
    public suspend fun acquire(timeout: KotlinDuration = KotlinDuration.INFINITE): Leases =
        awaitSuspending(millis(timeout))

    /** Acquires all locks if they are free at this moment. Returns null if one is taken. */
    @JvmSynthetic
    public suspend fun tryAcquire(): Leases? = unlessTaken { awaitSuspending(TRY) }

    /**
     * Acquires all locks, runs an action, and always releases the locks. If a lease is lost, the action is cancelled,
     * and the other leases are kept until it has ended. The call then fails with the [LockLostException] of the first
     * loss, even if the action has released that lease itself.
     */
    @JvmSynthetic
    public suspend fun <T> withLocks(
        timeout: KotlinDuration = KotlinDuration.INFINITE,
        action: suspend (Leases) -> T,
    ): T {
        val leases = acquire(timeout)
        return reportingFailure(leases) { runScope(leases::addLossListener, leases::leave) { action(leases) } }
    }

    /** Acquires all locks, and waits in the queue of each without limit. An interrupt ends the wait. */
    @JvmName("acquire")
    @Throws(InterruptedException::class)
    public fun acquireBlocking(): Leases = awaitBlocking(FOREVER)

    /** Acquires all locks, and waits up to the timeout for all together. Zero makes one attempt. */
    @JvmName("acquire")
    @Throws(InterruptedException::class)
    public fun acquireBlocking(timeout: Duration): Leases = awaitBlocking(millis(timeout))

    /** Acquires all locks if they are free at this moment. The result is empty if one is taken. */
    @JvmName("tryAcquire")
    @Throws(InterruptedException::class)
    public fun tryAcquireBlocking(): Optional<Leases> = Optional.ofNullable(unlessTaken { awaitBlocking(TRY) })

    private suspend fun awaitSuspending(timeout: Long): Leases =
        tracingCallers { borrowOr(timeout) { set, limit -> set.requestSuspending(limit) } }

    private fun awaitBlocking(timeout: Long): Leases {
        if (Thread.interrupted()) throw InterruptedException()
        return borrowOr(timeout, Lock::requestBlocking)
    }

    /**
     * Reuses the leases that this thread's transactions keep, and acquires the other locks together by `request`. That
     * gets the first of those locks, combined with the rest, and the timeout in ms.
     */
    private inline fun borrowOr(timeout: Long, request: (Lock, Long) -> Lease): Leases {
        val views = locks.find { it.followsTransactions }?.let { viewsBefore(it) }.orEmpty()
        val leases = borrowOrRequest(timeout, request)
        for (view in views) {
            leases.filterIndexed { index, _ -> locks[index].followsTransactions }.forEach(view::noteGrant)
        }
        return leases
    }

    private inline fun borrowOrRequest(timeout: Long, request: (Lock, Long) -> Lease): Leases {
        val inside = beginInTransactions(locks, timeout) ?: return Leases(collectLeases(request(first, timeout)))
        val missing = locks.filterIndexed { index, _ -> inside.lent[index] == null }
        if (missing.isEmpty()) return Leases(inside.lent.filterNotNull())
        val acquired = inside.givingBackOnFailure {
            val rest = if (missing.size == locks.size) this else Locks(missing)
            rest.collectLeases(request(rest.first, inside.timeout)).iterator()
        }
        return Leases(inside.lent.map { it ?: acquired.next() })
    }

    private inline fun unlessTaken(acquire: () -> Leases): Leases? = try {
        acquire()
    } catch (_: AcquireTimeoutException) {
        null
    }

    private fun collectLeases(lease: Lease) = listOf(lease) + locks.drop(1).map { lease.next(it.name) }

    override fun toString(): String = "Locks(${locks.joinToString { printable(it.name) }})"
}
