package io.github.fencelock

import io.github.fencelock.generated.transactionTimeoutNote

/**
 * Begins an acquire by a caller whose statements run in the `bound` transactions. Returns null if no transaction of
 * this thread is open, or keeps a lease for its hooks.
 */
internal fun beginInTransactions(
    locks: List<Lock>,
    timeout: Long,
    bound: List<SpringTransaction> = joinedTransactions(),
): TransactionAcquire? {
    val all = allTransactions()
    if (all.isEmpty() && bound.isEmpty() && Transaction.lendingToHooks().isEmpty()) return null
    val (over, open) = (all + bound).distinct().partition { it.isOver }
    for (finished in over) locks.forEach(finished::prepareAcquireInHook)
    val ofHooks = Transaction.lendingToHooks()
    if (open.isEmpty() && ofHooks.isEmpty()) return null
    val (joined, suspended) = open.partition { it in bound }
    locks.forEach(SuspendedTransactions(suspended)::checkNoDeadlock)
    for (transaction in joined) locks.forEach(transaction::noteAcquire)
    return TransactionAcquire(joined.mapNotNull { it.keptIfAny } + ofHooks, locks, timeout)
}

/**
 * An acquire of these locks inside transactions. If one of the `keepers` still has a lease of one of the locks from
 * an earlier release, it *lends* that lease: the acquire returns it again, without a request to the server.
 */
internal class TransactionAcquire(private val keepers: List<Transaction>, locks: List<Lock>, givenTimeout: Long) {
    private val numbers = keepers.map { it.number }

    /** For each lock, the lent lease; null if the lock must be acquired. */
    val lent = ArrayList<Lease?>(locks.size)

    /** The timeout of the wait for the locks without a lent lease, in ms. */
    var timeout: Long = givenTimeout
        private set

    init {
        givingBackOnFailure {
            for (lock in locks) {
                val plan = lock.prepareAcquire(numbers)
                lent += plan.lease?.let { handle -> keepers.firstNotNullOf { it.leases[handle] } }
                if (plan.lease == null && timeout == FOREVER) timeout = plan.defaultTimeout ?: FOREVER
            }
        }
    }

    /** Runs a step of the acquire. If that fails, the lent leases go back to their transactions. */
    inline fun <T> givingBackOnFailure(step: () -> T): T = try {
        step()
    } catch (failure: Throwable) {
        lent.forEach { it?.giveBack() }
        throw explain(failure)
    }

    /**
     * Returns an [AcquireTimeoutException] with a longer message, which names the locks that the transactions keep and
     * says what to do. Any other failure, and that of a single attempt, is returned unchanged.
     */
    fun explain(failure: Throwable): Throwable {
        if (failure !is AcquireTimeoutException || timeout == 0L || timeout == TRY) return failure
        return AcquireTimeoutException(failure.message + inKotlinsSpelling(transactionTimeoutNote(numbers))).also {
            it.lock = failure.lock
            it.isRetryable = failure.isRetryable
            it.holder = failure.holder
            it.stackTrace = failure.stackTrace
        }
    }
}
