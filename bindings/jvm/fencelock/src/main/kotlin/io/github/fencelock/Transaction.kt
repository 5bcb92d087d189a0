package io.github.fencelock

import io.github.fencelock.generated.beginTransaction
import io.github.fencelock.generated.checkTransaction
import io.github.fencelock.generated.endTransaction
import io.github.fencelock.generated.noteFailedBlock
import io.github.fencelock.generated.noteTransactionActivity
import java.lang.management.ManagementFactory
import java.util.WeakHashMap
import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.ConcurrentLinkedDeque
import java.util.concurrent.ConcurrentLinkedQueue
import java.util.concurrent.TimeUnit.MILLISECONDS
import java.util.concurrent.TimeUnit.SECONDS
import java.util.concurrent.atomic.AtomicBoolean
import java.util.concurrent.atomic.AtomicInteger
import java.util.concurrent.locks.ReentrantLock
import kotlin.concurrent.withLock

/**
 * The leases that stay held until one database transaction ends, and the jobs that count as done only at its commit.
 * The core decides which leases are kept, and [SpringTransaction] reports savepoints, the commit and the rollback. Any
 * thread may call [end], as a JTA transaction that times out ends on another thread.
 */
internal class Transaction {
    /** Identifies the transaction in the core. */
    val number: Long = beginTransaction()

    /** The kept leases by their handles, which is how the core returns them. */
    val leases = ConcurrentHashMap<Long, Lease>()

    private val ending = ReentrantLock()
    private val owner = Thread.currentThread()
    private val jobs = ConcurrentLinkedDeque<FinishedJob>()

    /** The newest job at each savepoint. The keys are weak, as Spring reports no release of a savepoint. */
    private val jobsAtSavepoints = WeakHashMap<Any, FinishedJob?>()
    private val postponed = ConcurrentLinkedQueue<() -> Unit>()

    /** Reports the activity of [owner] to the core; null unless the block of a kept lease has failed. */
    @Volatile
    private var reportActivity: (() -> Unit)? = null

    init {
        unended += this
        scheduleSweep()
    }

    val hasJobs: Boolean get() = jobs.isNotEmpty()

    fun add(job: FinishedJob) = jobs.addLast(job)

    fun undoJobs() = jobs.forEach(FinishedJob::undo)

    /** Runs an action at the end, after the release of the kept leases. */
    fun postpone(action: () -> Unit) {
        postponed += action
    }

    /** Lets each acquire on this thread borrow the kept leases until [end], as a finished transaction's hooks do. */
    fun lendToHooks() {
        lenders.set(lendingToHooks() + this)
    }

    /**
     * Reports that a lock's block has thrown, so that the core lets the leases of the `keepers` expire if they stay
     * idle. Spring shows no statements, but runs them all on one thread. The transaction is idle while that one is.
     */
    fun noteFailure(keepers: () -> List<Transaction>) {
        noteFailedBlock(keepers().map { it.number })
        var lastCpuTime = UNKNOWN_CPU_TIME
        reportActivity = {
            val cpuTime = cpuTimeOf(owner)
            // A thread that waits for a socket is runnable.
            if (cpuTime == UNKNOWN_CPU_TIME || cpuTime != lastCpuTime || owner.state == Thread.State.RUNNABLE) {
                keepers().forEach { noteTransactionActivity(it.number, isBusy = false) }
            }
            lastCpuTime = cpuTime
        }
    }

    fun markSavepoint(savepoint: Any) {
        jobsAtSavepoints[savepoint] = jobs.peekLast()
    }

    /**
     * Undoes the jobs that have finished since a savepoint. A savepoint that was never marked is older than this
     * object, so a rollback to it undoes all jobs.
     */
    fun rollBackTo(savepoint: Any) {
        val survivor = jobsAtSavepoints[savepoint]
        while (jobs.peekLast() !== survivor) (jobs.pollLast() ?: return).undo()
    }

    /** Asks the servers to confirm the kept leases before a commit. Throws a [LockLostException] if one has ended. */
    fun check() = uninterruptibly { callUniffi { checkTransaction(number) } }

    /**
     * Marks the jobs as done after a commit, and releases the leases. A second call only awaits the first. The
     * postponed actions wait for the `successors` that have not ended.
     */
    fun end(isCommitted: Boolean, successors: List<Transaction> = emptyList()): Unit = ending.withLock {
        if (!unended.remove(this)) return
        jobs.forEach { if (isCommitted) loggingFailure("record a job as done", it::commit) else it.undo() }
        val free = endTransaction(number).mapNotNull(leases::get).filter { it.handle != 0L }
        // Release each client's leases separately. A `Leases` gets its result from the client of its first lease, which
        // would report nothing if it is closed.
        for (set in free.groupBy(Lease::events).values) {
            // A single lease is released by itself, which is faster as it can use the thread's own connection.
            loggingFailure("release a lock") {
                set.singleOrNull()?.releaseAfterTransaction() ?: Leases(set).releaseAfterTransaction()
            }
        }
        successors.find { it in unended }?.let { return postponed.forEach(it::postpone) }
        postponed.forEach { loggingFailure("finish a postponed call", it) }
        lendingToHooks()
    }

    /**
     * Polls `isCommitted` on a background thread, and calls [end] once it is true. This is for a commit that Spring
     * does not report: that of the writes in a finished transaction's hooks.
     */
    fun endWhenCommitted(isCommitted: () -> Boolean) {
        if (this !in unended) return
        CompletableFuture.delayedExecutor(COMMIT_POLL_MS, MILLISECONDS, callbackPool).execute {
            if (isCommitted()) end(isCommitted = true) else endWhenCommitted(isCommitted)
        }
    }

    /**
     * Runs an action, and only logs its failure. An exception would make a commit look failed, and the program would
     * repeat its work.
     */
    private fun loggingFailure(what: String, action: () -> Unit) {
        try {
            action()
        } catch (failed: FencelockException) {
            val fields = failed.lock?.let { mapOf("lock" to it) }.orEmpty()
            writeLog(System.Logger.Level.WARNING, "the end of a transaction could not $what: ${failed.message}", fields)
        }
    }

    companion object {
        private const val COMMIT_POLL_MS = 5L
        private const val UNKNOWN_CPU_TIME = -1L
        private val unended: MutableSet<Transaction> = ConcurrentHashMap.newKeySet()
        private val isSweepScheduled = AtomicBoolean()
        private val lenders = ThreadLocal<List<Transaction>?>()

        /** Returns the objects of [lendToHooks] on this thread, and forgets those that have ended. */
        fun lendingToHooks(): List<Transaction> =
            lenders.get()?.filter { it in unended }.also { lenders.set(it?.ifEmpty { null }) }.orEmpty()

        /** In ns. It is unknown for a virtual thread, and in a runtime without the module `java.management`. */
        private fun cpuTimeOf(thread: Thread) = runCatching {
            ManagementFactory.getThreadMXBean().getThreadCpuTime(thread.threadId())
        }.getOrDefault(UNKNOWN_CPU_TIME)

        /**
         * Ends the transactions of dead threads, of which Spring reports no end, and reports the activity of failed
         * ones. It runs once a second while any is open.
         */
        private fun scheduleSweep() {
            if (isSweepScheduled.getAndSet(true)) return
            CompletableFuture.delayedExecutor(1, SECONDS, callbackPool).execute {
                isSweepScheduled.set(false)
                if (unended.isNotEmpty()) scheduleSweep()
                unended.filterNot { it.owner.isAlive }.forEach { it.end(isCommitted = false) }
                unended.forEach { it.reportActivity?.invoke() }
            }
        }
    }
}

/**
 * A run of a `once` or `every` job that has returned. `transactions` counts the transactions in which it ran. The job
 * is marked as done once all of them have committed.
 */
internal class FinishedJob(private val lease: Lease, transactions: Int) {
    private val uncommitted = AtomicInteger(transactions)

    /** Whether a rollback has undone the job's work, so that it must run again. */
    @Volatile
    var isUndone = false
        private set

    fun undo() {
        isUndone = true
    }

    fun commit() {
        if (uncommitted.decrementAndGet() == 0 && !isUndone) lease.markDone()
    }
}
