package io.github.fencelock

import io.github.fencelock.generated.beginTransaction
import io.github.fencelock.generated.checkTransaction
import io.github.fencelock.generated.endTransaction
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
 * The leases and jobs that one database transaction keeps. The core has the rules, and [SpringTransaction] reports the
 * events. Any thread may call [end], as a JTA transaction that times out ends on another thread.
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

    fun markSavepoint(savepoint: Any) {
        jobsAtSavepoints[savepoint] = jobs.peekLast()
    }

    /** Undoes the jobs that have finished since a savepoint. An unknown savepoint is older than this object. */
    fun rollBackTo(savepoint: Any) {
        val survivor = jobsAtSavepoints[savepoint]
        while (jobs.peekLast() !== survivor) (jobs.pollLast() ?: return).undo()
    }

    /** Throws a [LockLostException] unless the transaction may commit. It asks the servers. */
    fun check() = uninterruptibly { callUniffi { checkTransaction(number) } }

    /** Marks the jobs as done after a commit, and releases the leases. A second call only awaits the first. */
    fun end(isCommitted: Boolean): Unit = ending.withLock {
        if (!unended.remove(this)) return
        jobs.forEach { if (isCommitted) loggingFailure("record a job as done", it::commit) else it.undo() }
        val free = endTransaction(number).mapNotNull(leases::get).filter { it.handle != 0L }
        // Each client gets a set of its own, as one that is closed reports no events.
        for (set in free.groupBy(Lease::events).values) {
            // A single release is faster on the thread's own connection.
            loggingFailure("release a lock") { set.singleOrNull()?.releaseNow() ?: Leases(set).releaseNow() }
        }
        postponed.forEach { loggingFailure("finish a postponed call", it) }
    }

    /** Calls [end] on a background thread as soon as a commit that nobody reports has happened. */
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

    private companion object {
        const val COMMIT_POLL_MS = 5L
        val unended: MutableSet<Transaction> = ConcurrentHashMap.newKeySet()
        val isSweepScheduled = AtomicBoolean()

        /** Ends the transactions of dead threads, once a second while any is open. Spring reports no end of these. */
        fun scheduleSweep() {
            if (isSweepScheduled.getAndSet(true)) return
            CompletableFuture.delayedExecutor(1, SECONDS, callbackPool).execute {
                isSweepScheduled.set(false)
                if (unended.isNotEmpty()) scheduleSweep()
                unended.filterNot { it.owner.isAlive }.forEach { it.end(isCommitted = false) }
            }
        }
    }
}

/** A run of a job that has returned. It is marked as done once this many transactions have committed. */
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
