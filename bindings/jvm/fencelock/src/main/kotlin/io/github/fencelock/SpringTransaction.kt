package io.github.fencelock

import io.github.fencelock.clients.call
import io.github.fencelock.clients.callIfPresent
import io.github.fencelock.clients.isA
import org.springframework.core.Ordered
import org.springframework.core.PriorityOrdered
import org.springframework.transaction.TransactionStatus
import org.springframework.transaction.support.ResourceTransactionManager
import org.springframework.transaction.support.TransactionSynchronization
import org.springframework.transaction.support.TransactionSynchronizationManager
import java.sql.Connection
import java.util.concurrent.ConcurrentLinkedDeque

/**
 * Follows one transaction of Spring on this thread, so that locks released inside it stay held until it ends.
 *
 * Each call of fencelock finds Spring's current transaction by itself. The Spring Boot starter also *reports* each
 * transaction of a manager bean, as only a manager knows its resource and the moment of its commit.
 *
 * The class is loaded only if spring-tx is there. The starter can use it, as Java ignores `internal`.
 */
internal class SpringTransaction private constructor(
    /** The transaction's manager. It and [status] are null unless the starter has reported the transaction's begin. */
    private val manager: Any?,
    private val status: TransactionStatus?,
) {
    private val stack = stacks.get()

    /** Whether the starter has reported the transaction, so that its manager is known. */
    val isReported: Boolean get() = manager != null

    /** The holder of the transaction's connection or session; null if it is unknown, or there is none, as with JTA. */
    private val resource = boundResource(manager)

    /**
     * Whether this may be a container's JTA transaction, in which Spring calls `afterCommit` before the real commit.
     */
    private val mayBeOfContainer = manager == null && activeResources().isEmpty()

    /** A container's transaction may write even if the method that has joined it is read-only. */
    private val isReadOnly =
        status?.isReadOnly ?: (!mayBeOfContainer && TransactionSynchronizationManager.isCurrentTransactionReadOnly())

    private val coveredHooks = CoveredHooks()

    /**
     * Whether the thread's current synchronizations are this transaction's. They are not while it is suspended, or
     * while another manager's transaction runs inside it.
     */
    @Volatile
    private var isCurrent = false

    /** Whether the transaction has committed or rolled back. Its hooks can still write on its connection. */
    @Volatile
    var isOver = false
        private set

    /**
     * The holder of a finished transaction's JDBC connection, if this object stands for the writes of its hooks. Those
     * commit when Spring resets the connection, which Spring reports to nobody.
     */
    @Volatile
    private var holderOfHooks: Any? = null

    /** Whether this object stands for the writes of a finished transaction's hooks. */
    val isOfHooks: Boolean get() = holderOfHooks != null

    @Volatile
    var keptIfAny: Transaction? = null
        private set

    /**
     * The leases and jobs that this transaction keeps until its end. The object is made at its first use, so a
     * transaction without locks costs no native call.
     */
    val kept: Transaction
        get() = keptIfAny ?: Transaction().also {
            keptIfAny = it
            if (isOfHooks) it.endWhenCommitted(::isReset)
        }

    /** Whether a write can wait for the commit. Any other transaction keeps only the locks that cover hooks. */
    val defersWrites: Boolean
        get() = !isReadOnly &&
            (resource?.let(::listOf) ?: activeResources()).let { it.isEmpty() || !it.all(::autocommits) }

    /** The lease of the `@Locked` method that ends with this transaction, and the outer transactions that it is in. */
    private var ownLease: Pair<Lease, List<SpringTransaction>>? = null

    /** Keeps [ownLease] until all hooks have run, once one of them has asked for its lock. */
    private var keeperOfOwnLease: Transaction? = null

    /** Whether the transaction has taken over the release of the lease that was given to [setOwnLease]. */
    var hasTakenOwnLease = false
        private set

    /**
     * The leases of the `@Locked` methods inside which the transaction began. Such a method may still hold its lease
     * while the transaction's hooks run, so a hook that waits for the same lock would deadlock.
     */
    @Volatile
    var leasesAround: List<Lease> = emptyList()

    /** Notes the lease of a `@Locked` method that does no work after this transaction. A hook may then borrow it. */
    fun setOwnLease(lease: Lease, joined: List<SpringTransaction>) {
        ownLease = lease to joined
    }

    /** Notes an acquire inside this open transaction. */
    fun noteAcquire(lock: Lock) {
        if (isCurrent && lock.followsTransactions) coveredHooks.noteAcquire(lock.name)
    }

    /** Returns what has to keep a lease that is released inside this transaction. */
    fun keepersOf(lease: Lease): List<Transaction> {
        val hasHooks = isCurrent && TransactionSynchronizationManager.isSynchronizationActive()
        val forHooks = if (hasHooks) coveredHooks.keeperOf(lease.name) else null
        return if (defersWrites || forHooks != null) listOfNotNull(kept, forHooks) else emptyList()
    }

    /** Notes that the block of these leases has thrown, after their release. */
    fun noteFailure(leases: List<Lease>) {
        val keeper = keptIfAny?.takeIf { kept -> leases.any { kept.leases.containsKey(it.handle) } } ?: return
        keeper.noteFailure { coveredHooks.keepers + keeper }
    }

    /**
     * Prepares an acquire in a hook of this finished transaction. If a `@Locked` method of this thread holds the lock,
     * the hook can borrow its lease, or is refused.
     */
    fun prepareAcquireInHook(lock: Lock) {
        ownLease?.takeIf { (lease, _) -> lease.isOf(lock) }?.let { (lease, joined) ->
            ownLease = null
            val keeper = Transaction().also { keeperOfOwnLease = it }
            keeper.lendToHooks()
            hasTakenOwnLease = lease.keepBy(joined.flatMap { it.keepersOf(lease) } + keeper)
        }
        // A lease that a transaction has kept is exempt: it can be reused, and a wait for it has a default timeout.
        if (leasesAround.any { it.isOf(lock) && it.isHeld && !it.wasKept }) {
            throw WouldDeadlockException(
                "a @Locked method of this thread holds the lock \"${printable(lock.name)}\" until after the hooks " +
                    "and listeners of its transaction, so the request would wait for itself; take the lock by " +
                    "@Locked, which reuses the lease, or make the listener @Async",
            ).forLock(lock.name)
        }
    }

    /** Throws a [LockLostException] unless the transaction may commit. Undoes its jobs if the commit will roll back. */
    fun prepareCommit() {
        val kept = keptIfAny ?: return
        kept.check()
        // PostgreSQL answers the COMMIT of a failed transaction with a rollback, which the driver reports as a success.
        val holders = TransactionSynchronizationManager.getResourceMap().values
        if (kept.hasJobs && holders.any { postgresState(it) == "FAILED" }) kept.undoJobs()
    }

    fun markSavepoint(savepoint: Any) {
        keptIfAny?.markSavepoint(savepoint)
    }

    fun rollBackTo(savepoint: Any) {
        keptIfAny?.rollBackTo(savepoint)
    }

    /** Ends the transaction at Spring's last report of it. If the starter makes that report, it follows all hooks. */
    fun close(isCommitted: Boolean) {
        stack.remove(this)
        finish(isCommitted)
        if (isReported) (coveredHooks.keepers + listOfNotNull(keeperOfOwnLease)).forEach { it.end(isCommitted) }
    }

    private fun finish(isCommitted: Boolean) {
        val forHooks = coveredHooks.keepers
        if (isCommitted && !isOver) forHooks.forEach(Transaction::lendToHooks)
        isOver = true
        if (!isCommitted) forHooks.forEach { it.end(isCommitted = false) }
        keptIfAny?.end(isCommitted, successors = forHooks)
    }

    private fun isReset() = holderOfHooks?.let(::isActive) == false

    /**
     * Handles the end of a transaction that was first seen in an `afterCommit` hook, where it looked like an open one.
     * The hook's writes commit only when Spring resets the JDBC connection, so the locks are kept until then.
     */
    private fun closeAtReset() {
        holderOfHooks = finishedConnection() ?: return close(isCommitted = true)
        keptIfAny?.endWhenCommitted(::isReset)
    }

    private fun isJoinedBy(other: Any?): Boolean =
        // Compare connections, not managers, where possible: two managers of one DataSource share their transactions.
        if (resource == null) isCurrent && !isOver && other === manager else resource === boundResource(other)

    /**
     * Frees the locks at the transaction's end, apart from those that cover hooks. It has the highest priority, so it
     * runs before the program's hooks and listeners.
     */
    private inner class FirstHook :
        TransactionSynchronization,
        PriorityOrdered {
        /**
         * Whether Spring has reported a commit although the database's transaction is still open. That happens if a
         * listener calls a method that joins the finished transaction.
         */
        private var hasCommittedNothing = false

        override fun getOrder() = Ordered.HIGHEST_PRECEDENCE

        override fun suspend() {
            isCurrent = false
        }

        override fun resume() {
            isCurrent = true
        }

        override fun savepoint(savepoint: Any) = markSavepoint(savepoint)

        override fun savepointRollback(savepoint: Any) = rollBackTo(savepoint)

        override fun beforeCompletion() {
            // Stop following a container's JTA transaction on this thread now, as it may complete long after Spring has
            // left it.
            if (mayBeOfContainer) stack.remove(this@SpringTransaction)
        }

        override fun afterCommit() {
            hasCommittedNothing = !isReported && activeResources().any { postgresState(it) == "OPEN" }
            if (!mayBeOfContainer && !hasCommittedNothing) finish(isCommitted = true)
        }

        override fun afterCompletion(outcome: Int) {
            isCurrent = false
            val isCommitted = outcome == TransactionSynchronization.STATUS_COMMITTED
            val hasMissedAfterCommit = isCommitted && !isOver && !isReported && !mayBeOfContainer
            if (hasMissedAfterCommit || hasCommittedNothing) return closeAtReset()
            // An unknown outcome means a failed commit, after which the manager may never call `close`.
            val isLastReport = manager == null || outcome == TransactionSynchronization.STATUS_UNKNOWN
            if (isLastReport) close(isCommitted) else finish(isCommitted)
        }
    }

    /**
     * Checks the leases before the commit of a transaction that the starter does not report. This hook has no order, so
     * Spring runs it after the ordered hooks.
     */
    private inner class LastHook : TransactionSynchronization {
        override fun beforeCommit(readOnly: Boolean) = prepareCommit()
    }

    companion object {
        /** Each thread's transactions, the innermost first. Spring itself shows only the innermost. */
        private val stacks = ThreadLocal.withInitial { ConcurrentLinkedDeque<SpringTransaction>() }

        /**
         * Starts to follow a transaction that this manager has just begun. With a null manager, it starts to follow
         * Spring's current transaction, unless that is known already.
         */
        @JvmStatic
        fun begin(manager: Any?, status: TransactionStatus?) {
            val stack = stacks.get()
            // First close the transactions whose end went unreported, as when one of the program's listeners throws.
            stack.filter { it.status?.isCompleted == true }.forEach { it.close(isCommitted = false) }
            stack.filter { it.isReset() }.forEach { it.close(isCommitted = true) }
            val isCurrent = isSpringInTransaction() && stack.none { it.isCurrent }
            if (!isCurrent && boundResource(manager) == null) return
            val begun = SpringTransaction(manager, status)
            stack.push(begun)
            if (!isCurrent) return
            begun.isCurrent = true
            TransactionSynchronizationManager.registerSynchronization(begun.FirstHook())
            if (manager == null) TransactionSynchronizationManager.registerSynchronization(begun.LastHook())
        }

        /** Returns this thread's transactions, the innermost first, also those that are suspended or over. */
        @JvmStatic
        fun all(): List<SpringTransaction> {
            if (stacks.get().isEmpty() && !isSpringInTransaction()) return emptyList()
            begin(null, null)
            return stacks.get().toList()
        }

        /** Returns the transactions on whose connections this thread's statements run, also those that are over. */
        @JvmStatic
        fun bound(): List<SpringTransaction> {
            val known = all().filter { (it.isCurrent && !(it.isOver && it.isReported)) || it.isJoinedBy(it.manager) }
            if (known.isNotEmpty() || TransactionSynchronizationManager.isSynchronizationActive()) return known
            // Spring runs `afterCompletion` hooks and listeners without synchronization, on the finished connection.
            if (activeResources().isEmpty()) return emptyList()
            return listOf(SpringTransaction(null, null).also { it.isOver = true })
        }

        /**
         * Returns the transactions in which this thread can still write: the open ones of [bound]. In a hook of a
         * finished transaction, the list also has an object that stands for the hook's writes (see [isOfHooks]).
         */
        @JvmStatic
        fun writable(): List<SpringTransaction> {
            val (over, open) = bound().partition { it.isOver }
            val ofHooks = stacks.get().filter { known ->
                known.isOfHooks && activeResources().any { it === known.holderOfHooks }
            }
            if (over.isEmpty() || ofHooks.isNotEmpty()) return open + ofHooks
            val holder = finishedConnection()?.takeUnless { postgresState(it) == "IDLE" }
            return open + listOfNotNull(holder?.let(::beginForHooks))
        }

        private fun beginForHooks(holder: Any) = SpringTransaction(null, null).also {
            it.holderOfHooks = holder
            stacks.get().push(it)
        }

        /** Returns the holder of a JDBC connection that is still bound, and belongs to no open transaction. */
        private fun finishedConnection(): Any? = activeResources().find { holder ->
            stacks.get().none { it.resource === holder && !it.isOver } && connectionOf(holder) != null
        }

        /**
         * Returns the transaction that a `@Transactional` method of this manager would join; null if there is none. It
         * need not be the thread's innermost one, as another manager's transaction may have begun inside it.
         */
        @JvmStatic
        fun joinedBy(manager: Any): SpringTransaction? = stacks.get().firstOrNull { it.isJoinedBy(manager) }

        /** Returns the transaction that has begun with this status. */
        @JvmStatic
        fun of(status: TransactionStatus): SpringTransaction? = stacks.get().firstOrNull { it.status === status }

        /** Returns this thread's open sessions of JPA, as their provider's own objects. */
        fun sessions(): List<Any> = TransactionSynchronizationManager.getResourceMap().values
            .filter { it.isA("org.springframework.orm.jpa.EntityManagerHolder") }
            .mapNotNull { it.call("getEntityManager") }
            .mapNotNull { if (it.call("isOpen") == true) it.call("getDelegate") else null }

        private fun isSpringInTransaction() = TransactionSynchronizationManager.isActualTransactionActive() &&
            TransactionSynchronizationManager.isSynchronizationActive()

        private fun boundResource(manager: Any?): Any? {
            val factory = (manager as? ResourceTransactionManager)?.resourceFactory ?: return null
            return TransactionSynchronizationManager.getResource(factory)
        }

        private fun activeResources() = TransactionSynchronizationManager.getResourceMap().values.filter(::isActive)

        /**
         * Whether the holder of a connection or session is in a transaction, by the test that Spring's own managers
         * use. It is always false under JTA.
         */
        private fun isActive(holder: Any) =
            runCatching { holder.callIfPresent("isTransactionActive") }.getOrNull() == true
    }
}

private fun connectionOf(holder: Any) = runCatching { holder.callIfPresent("getConnection") }.getOrNull() as? Connection

private fun autocommits(holder: Any) = runCatching { connectionOf(holder)?.autoCommit }.getOrNull() == true

/** The state of the transaction on this holder's PostgreSQL connection: IDLE, OPEN or FAILED; null for another. */
private fun postgresState(holder: Any): String? = runCatching {
    val connection = connectionOf(holder) ?: return null
    val driverType = Class.forName("org.postgresql.core.BaseConnection", false, connection.javaClass.classLoader)
    connection.unwrap(driverType).callIfPresent("getTransactionState").toString()
}.getOrNull()

private fun hasClass(name: String) = runCatching { Class.forName(name, false, Lease::class.java.classLoader) }.isSuccess

private val hasSpring = hasClass("org.springframework.transaction.support.TransactionSynchronizationManager")

/** Whether Hibernate 6 or later is there, besides Spring. */
private val hasHibernate = hasSpring && hasClass("org.hibernate.metamodel.MappingMetamodel")

/** As [SpringTransaction.all], but returns an empty list if spring-tx is not on the class path. */
internal fun allTransactions(): List<SpringTransaction> = if (hasSpring) SpringTransaction.all() else emptyList()

/**
 * Returns this thread's sessions that have to learn of the lock's grant. Call it before the wait, after which a
 * coroutine may be on another thread. With `isAsync`, the thread can load entities during the wait.
 */
internal fun viewsBefore(lock: Lock, isAsync: Boolean = false): List<ViewEntities> {
    if (!hasHibernate || !lock.followsTransactions) return emptyList()
    return SpringTransaction.sessions().mapNotNull { ViewEntities.of(it, isAsync) }
}

/** Runs a block that ends by releasing these leases. If it throws, the transactions that keep them learn of that. */
internal inline fun <T> reportingFailure(leases: List<Lease>, block: () -> T): T = try {
    block()
} catch (failure: Throwable) {
    transactionsAround().forEach { it.noteFailure(leases) }
    throw failure
}

/** Returns the open transactions of this thread, the innermost first, also those that are suspended. */
internal fun transactionsAround(): List<SpringTransaction> = allTransactions().filterNot { it.isOver }

/**
 * Returns the open transactions in which this thread can write. A lease that the thread releases stays held until they
 * end.
 */
internal fun joinedTransactions(): List<SpringTransaction> =
    if (hasSpring) SpringTransaction.writable() else emptyList()
