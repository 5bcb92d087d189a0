package io.github.fencelock

import org.springframework.transaction.support.TransactionSynchronization
import org.springframework.transaction.support.TransactionSynchronizationManager
import java.util.concurrent.CopyOnWriteArrayList

/**
 * Holds a transaction's locks beyond its commit, until the hooks and listeners have run that were registered under
 * them. If a `@Transactional` method under the lock had not joined an outer transaction, its hooks would have run under
 * the lock, too. Spring does not report such a join, so a lock *covers* every hook that is registered under it.
 *
 * The hooks keep their order, as two of them may write one key of a cache. So a hook that runs before a covered one
 * finds the lock held, and can borrow the lease.
 */
internal class CoveredHooks {
    /** The hooks that were registered before each lock's acquire, by the lock's name. */
    private val earlierHooks = HashMap<String, List<TransactionSynchronization>>()

    /** Whether the transaction has so many hooks that each further lock counts as covering one. */
    private var hasManyHooks = false

    @Volatile
    private var lastMarker: Marker? = null

    /** These keep the covering leases, besides the transaction itself. Each ends after the hooks that it covers. */
    val keepers = CopyOnWriteArrayList<Transaction>()

    /** Notes an acquire while the transaction is Spring's current one. */
    fun noteAcquire(name: String) {
        val hooks = if (hasManyHooks) emptyList() else TransactionSynchronizationManager.getSynchronizations()
        hasManyHooks = hasManyHooks || hooks.size > MAX_COMPARED_HOOKS
        earlierHooks[name] = hooks
    }

    /** Returns one of the [keepers] if the lock that is now being released covers a hook, and otherwise null. */
    fun keeperOf(name: String): Transaction? {
        val earlier = earlierHooks.remove(name) ?: return null
        if (hasManyHooks) return mark(lastMarker?.keeper, coversCompletion = true)
        val hooks = TransactionSynchronizationManager.getSynchronizations()
        val covered = hooks.filter { hook -> hook !is Marker && earlier.none { it === hook } }.ifEmpty { return null }
        val coversCompletion = covered.any(::hasAfterCompletion)
        // Locks that end at the same point share a keeper, which releases them together.
        val last = lastMarker?.takeIf { it === hooks.last() && it.coversCompletion == coversCompletion }
        return last?.keeper ?: mark(null, coversCompletion)
    }

    /** Makes a keeper, by default a new one, end after the hooks that are registered by now. */
    private fun mark(keeper: Transaction?, coversCompletion: Boolean): Transaction {
        val marker = Marker(keeper ?: Transaction().also(keepers::add), coversCompletion)
        TransactionSynchronizationManager.registerSynchronization(marker)
        lastMarker = marker
        return marker.keeper
    }

    private fun hasAfterCompletion(hook: TransactionSynchronization) =
        hook.javaClass.getMethod("afterCompletion", Int::class.java).declaringClass !=
            TransactionSynchronization::class.java

    /**
     * Has no order, so Spring runs it after all hooks that were registered before it. `coversCompletion` is true if a
     * covered hook runs in Spring's second round, as listeners do, which follows every `afterCommit`.
     */
    private inner class Marker(val keeper: Transaction, val coversCompletion: Boolean) : TransactionSynchronization {
        override fun afterCommit() {
            if (!coversCompletion) release()
        }

        override fun afterCompletion(outcome: Int) = release()

        private fun release() {
            if (this === lastMarker || keeper !== lastMarker?.keeper) keeper.end(isCommitted = true, keepers)
        }
    }

    private companion object {
        /** Spring copies and sorts all hooks for each look at them, which would make a long import quadratic. */
        const val MAX_COMPARED_HOOKS = 100
    }
}
