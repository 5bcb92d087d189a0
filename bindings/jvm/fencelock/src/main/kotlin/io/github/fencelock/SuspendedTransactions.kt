package io.github.fencelock

/**
 * The transactions of Spring that are suspended during a call, as by `REQUIRES_NEW`. They can't end before the call
 * returns, so it must not wait for a lock that they keep. Nor may it reuse their leases, as it doesn't see their
 * writes.
 */
internal class SuspendedTransactions(suspended: List<SpringTransaction>) {
    private val keepers = suspended.mapNotNull { it.keptIfAny }

    /** Throws a [WouldDeadlockException] if a request for this lock would wait for one of the transactions. */
    fun checkNoDeadlock(lock: Lock) {
        if (keepers.isEmpty()) return
        val canServe = canServe(lock) ?: return
        // If the kept lease matches this request but not an exclusive one, it is a read lock or a semaphore's slot. The
        // server can then grant another lease beside it.
        if (canServe && canServe(lock.client.lock(lock.name)) == false) return
        throw WouldDeadlockException(
            "a suspended transaction of this thread keeps the lock \"${printable(lock.name)}\" until it ends, so the " +
                "request would wait for itself; make the call without REQUIRES_NEW or NOT_SUPPORTED, or after that " +
                "transaction, or turn untilCommit off for the earlier request if it protects no rows",
        ).forLock(lock.name)
    }

    /** Asks the core whether a kept lease gives all that the request asks for; null if the lock has no such lease. */
    private fun canServe(lock: Lock): Boolean? = try {
        lock.prepareAcquire(keepers.map { it.number }).lease?.let { handle ->
            keepers.firstNotNullOf { it.leases[handle] }.giveBack()
            true
        }
    } catch (_: WouldDeadlockException) {
        false
    }

    companion object {
        /** The Spring starter's error for a locked method that would reuse a lease in another transaction. */
        @JvmStatic
        fun nestedCallError(method: String, name: String): FencelockException = WouldDeadlockException(
            "$method needs the lock \"${printable(name)}\", which an outer @Locked method holds for a suspended " +
                "transaction, so each would miss the other's writes; make the call without REQUIRES_NEW or " +
                "NOT_SUPPORTED, or after that transaction, or turn untilCommit off if the lock protects no rows",
        ).forLock(name)
    }
}
