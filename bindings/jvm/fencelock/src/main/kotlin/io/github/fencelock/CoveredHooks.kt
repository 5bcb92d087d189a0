package io.github.fencelock

import org.springframework.transaction.support.TransactionSynchronization
import org.springframework.transaction.support.TransactionSynchronizationManager

/**
 * Holds a transaction's locks beyond its commit, until the hooks and listeners have run that were registered under
 * them. If a `@Transactional` method under the lock had not joined an outer transaction, its hooks would have run under
 * the lock, too. Spring does not report such a join, so a lock *covers* every hook that is registered under it.
 *
 * The hooks keep their order. One that runs before a covered hook can borrow the lease.
 */
internal class CoveredHooks {
    /** The hooks that were registered before each lock's acquire, by the lock's name. */
    private val earlierHooks = HashMap<String, List<TransactionSynchronization>>()

    /** Whether the transaction has so many hooks that each further lock counts as covering one. */
    private var hasManyHooks = false

    /** Whether a covered hook runs in Spring's second round, as listeners do, which follows every `afterCommit`. */
    private var coversCompletion = false

    @Volatile
    private var lastMarker: Marker? = null

    /** Keeps the covering leases, besides the transaction itself. */
    @Volatile
    var kept: Transaction? = null
        private set

    /** Notes an acquire while the transaction is Spring's current one. */
    fun noteAcquire(name: String) {
        val hooks = if (hasManyHooks) emptyList() else TransactionSynchronizationManager.getSynchronizations()
        hasManyHooks = hasManyHooks || hooks.size > MAX_COMPARED_HOOKS
        earlierHooks[name] = hooks
    }

    /** Returns [kept] if the lock that is now being released covers a hook, and otherwise null. */
    fun keeperOf(name: String): Transaction? {
        val earlier = earlierHooks.remove(name) ?: return null
        if (!hasManyHooks) {
            val covered = TransactionSynchronizationManager.getSynchronizations()
                .filter { hook -> hook !is Marker && earlier.none { it === hook } }
            if (covered.isEmpty()) return null
            coversCompletion = coversCompletion || covered.any(::hasAfterCompletion)
        }
        TransactionSynchronizationManager.registerSynchronization(Marker().also { lastMarker = it })
        return kept ?: Transaction().also { kept = it }
    }

    private fun hasAfterCompletion(hook: TransactionSynchronization) =
        hook.javaClass.getMethod("afterCompletion", Int::class.java).declaringClass !=
            TransactionSynchronization::class.java

    /** Has no order, so Spring runs it after all hooks that were registered before it. */
    private inner class Marker : TransactionSynchronization {
        override fun afterCommit() {
            if (!coversCompletion && !hasManyHooks) releaseIfLast()
        }

        override fun afterCompletion(outcome: Int) = releaseIfLast()

        private fun releaseIfLast() {
            if (this === lastMarker) kept?.end(isCommitted = true)
        }
    }

    private companion object {
        /** Spring copies and sorts all hooks for each look at them, which would make a long import quadratic. */
        const val MAX_COMPARED_HOOKS = 100
    }
}
