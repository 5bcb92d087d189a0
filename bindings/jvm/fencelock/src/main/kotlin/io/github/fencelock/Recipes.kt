package io.github.fencelock

import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.runInterruptible
import java.time.Duration
import java.util.Optional
import kotlin.time.toJavaDuration
import kotlin.time.Duration as KotlinDuration

/** Elects one leader among its candidates: the holder of a lock. [Client.election] creates it. */
public class Election internal constructor(private val client: Client, private val lock: Lock) {
    /** A text about this candidate that [leader] shows, such as its host. */
    public fun label(label: String): Election = Election(client, lock.label(label))

    /** The name under which the election appears in metrics: see [Lock.group]. */
    public fun group(group: String): Election = Election(client, lock.group(group))

    /** The time until a dead leader is replaced. Default 10 s, on Kubernetes 30 s. */
    public fun ttl(ttl: Duration): Election = Election(client, lock.ttl(ttl))

    @JvmSynthetic
    public fun ttl(ttl: KotlinDuration): Election = ttl(ttl.toJavaDuration())

    /** Whether a campaign continues through an outage of any length: see [Lock.outlastOutage]. Default false. */
    public fun outlastOutage(outlast: Boolean): Election = Election(client, lock.outlastOutage(outlast))

    /** Whether a leader that resigns inside a transaction leads until that ends: see [Lock.untilCommit]. */
    public fun untilCommit(keep: Boolean): Election = Election(client, lock.untilCommit(keep))

    /**
     * Follows the leader, without being a candidate. The flow emits the present leader and then each change; null while
     * nobody leads. It outlasts outages, and ends when it is cancelled, or with a [ClosedException].
     */
    @JvmSynthetic
    @JvmName("watchAsFlow")
    public fun watch(): Flow<Holder?> = flow {
        val watch = watchBlocking()
        while (true) emit(watch.changed())
    }

    /** Follows the leader, without being a candidate. [LeaderWatch.next] blocks until each change. */
    @JvmName("watch")
    public fun watchBlocking(): LeaderWatch = LeaderWatch(client, lock.name)

    /**
     * Waits until this candidate leads. It leads until it releases the lease or loses it. It is notified of a loss
     * ([Lease.onLost]) before another candidate leads.
     */
    @JvmSynthetic
    public suspend fun campaign(): Lease = lock.acquire()

    /** Waits until this candidate leads, and runs an action, as [Lock.withLock] does. */
    @JvmSynthetic
    public suspend fun <T> lead(action: suspend (Lease) -> T): T = lock.withLock(action = action)

    /** Waits as [campaign], and blocks the thread. An interrupt ends the wait. */
    @JvmName("campaign")
    @Throws(InterruptedException::class)
    public fun campaignBlocking(): Lease = lock.acquireBlocking()

    /** Returns the current leader; null if there is none. */
    @JvmSynthetic
    public suspend fun leader(): Holder? = client.inspect(lock.name).holders.firstOrNull()

    /** Returns the current leader as [leader], and blocks the thread. */
    @JvmName("leader")
    @Throws(InterruptedException::class)
    public fun leaderBlocking(): Optional<Holder> =
        Optional.ofNullable(client.inspectBlocking(lock.name).holders.firstOrNull())
}

/** The job that [Once] or [Every] runs. */
public fun interface Job {
    /** Runs the job, with the lease of this run. */
    @Throws(Exception::class)
    public fun run(lease: Lease)
}

/** A job that runs on only one host for each tick. [Client.once] creates it. */
public class Once internal constructor(
    private val lock: Lock,
    private val tick: String,
    private val keep: Duration = Duration.ZERO,
    private val timeout: Duration? = null,
) {
    private inline fun with(change: Lock.() -> Lock) = Once(lock.change(), tick, keep, timeout)

    /** A text about the running host that [Client.inspect] shows. */
    public fun label(label: String): Once = with { label(label) }

    /** The name under which the job appears in metrics: see [Lock.group]. */
    public fun group(group: String): Once = with { group(group) }

    /** How long a crashed host blocks the job for the others. Default 10 s, on Kubernetes 30 s. */
    public fun ttl(ttl: Duration): Once = with { ttl(ttl) }

    /** How long a finished job is remembered, counted from its start: at most 366 days. Default 7 days. */
    public fun keep(keep: Duration): Once = Once(lock, tick, keep, timeout)

    /** How long to wait for a host that runs the job. Default: until the job is done. */
    public fun timeout(timeout: Duration): Once = Once(lock, tick, keep, timeout)

    /**
     * Whether a job inside a transaction of Spring is done only at the commit, and keeps its lock until then. A
     * rollback, also to a savepoint from before the job's end, lets it run again. Default true.
     */
    public fun untilCommit(keep: Boolean): Once = with { untilCommit(keep) }

    private fun jobLock() = lock.once(tick, keep)

    /**
     * Runs the job, unless it was done for this tick. Returns whether the job ran here. If another host runs the job,
     * this one waits for its end. If that host dies, or its job fails, the next host runs it. A lost lease cancels the
     * job. A cancelled job does not count as done, and logs a warning.
     *
     * @throws AcquireTimeoutException if the timeout expired while another host still ran the job
     * @throws LockLostException if the lease was lost. Another host may run the job again
     */
    @JvmSynthetic
    public suspend fun run(job: suspend (Lease) -> Unit): Boolean {
        val lock = jobLock()
        val lease = if (timeout == null) lock.acquire() else lock.acquire(timeout)
        return lock.runWithLease(lease) { lock.runJob(it, job) }
    }

    /** Runs the job as [run], and blocks the thread. A lost lease does not stop the job. */
    @JvmName("run")
    @Throws(Exception::class)
    public fun runBlocking(job: Job): Boolean {
        val lock = jobLock()
        val lease = if (timeout == null) lock.acquireBlocking() else lock.acquireBlocking(timeout)
        return reportingFailure(listOf(lease)) { lease.use { lock.runJob(it, job) } }
    }
}

/**
 * A job that runs on one host of many, once in each period. [Client.every] creates it.
 *
 * Runs never overlap. A caller may come up to half a period early, so timers that jitter by less than that skip no
 * tick. Missed periods are not made up. If the job fails, or its host dies, the next caller runs it.
 */
public class Every internal constructor(private val lock: Lock, private val period: Duration) {
    private val jobLock = lock.every(period)

    /** A text about the running host that `fencelock show` prints. */
    public fun label(label: String): Every = Every(lock.label(label), period)

    /** The name under which the job appears in metrics: see [Lock.group]. */
    public fun group(group: String): Every = Every(lock.group(group), period)

    /** How long a crashed host blocks the job for the others. Default 10 s, on Kubernetes 30 s. */
    public fun ttl(ttl: Duration): Every = Every(lock.ttl(ttl), period)

    /** The time after which a run loses its lease, so that one that hangs does not stop the job. Default: no limit. */
    public fun maxHold(limit: Duration): Every = Every(lock.maxHold(limit), period)

    /**
     * Whether a job inside a transaction of Spring is done only at the commit, and keeps its lock until then. A
     * rollback, also to a savepoint from before the job's end, lets it run again. Default true.
     */
    public fun untilCommit(keep: Boolean): Every = Every(lock.untilCommit(keep), period)

    /**
     * Runs the job if it is due and no other host runs it. Returns whether the job ran here; false comes at once. A
     * lost lease cancels the job. A cancelled job does not count as done, and logs a warning.
     *
     * @throws UnavailableException if the server can't be reached
     * @throws LockLostException if the lease was lost. Another host may run the job again
     * @throws UnsupportedException on ZooKeeper
     */
    @JvmSynthetic
    public suspend fun run(job: suspend (Lease) -> Unit): Boolean {
        val lease = jobLock.tryAcquire() ?: return false
        return jobLock.runWithLease(lease) { jobLock.runJob(it, job) }
    }

    /** Runs the job as [run], and blocks the thread. A lost lease does not stop the job. */
    @JvmName("run")
    @Throws(Exception::class)
    public fun runBlocking(job: Job): Boolean {
        val lease = jobLock.tryAcquireBlocking().orElse(null) ?: return false
        return reportingFailure(listOf(lease)) { lease.use { jobLock.runJob(it, job) } }
    }
}

/** Runs a job and marks it as done, unless it is done already. Returns whether it has run. */
private suspend fun Lock.runJob(lease: Lease, job: suspend (Lease) -> Unit): Boolean {
    if (lease.isDone) return false
    try {
        job(lease)
        // A cancelled job that returns is not marked either: it may have stopped halfway, at a check of `isActive`.
        currentCoroutineContext().ensureActive()
        if (!postponeMark(lease)) runInterruptible(Dispatchers.IO) { lease.markDone() }
    } catch (cancelled: CancellationException) {
        // `launch` drops this exception in silence. A lost lease has its own warning and exception.
        if (lease.lostReason == null) {
            val line = "the job of lock \"${printable(lease.name)}\" was cancelled before it was recorded as done, " +
                "so the next caller may run it again; to end a job early as done, use return@run"
            writeLog(System.Logger.Level.WARNING, line, mapOf("lock" to lease.name))
        }
        throw cancelled
    }
    return true
}

private fun Lock.runJob(lease: Lease, job: Job): Boolean {
    if (lease.isDone) return false
    job.run(lease)
    if (!postponeMark(lease)) lease.markDone()
    return true
}

/**
 * Postpones a finished job's done marker until this thread's transactions have committed. Returns false if there is no
 * transaction to wait for, so that the caller must write the marker now.
 */
private fun Lock.postponeMark(lease: Lease): Boolean {
    val joined = if (followsTransactions) joinedTransactions().filter { it.defersWrites } else emptyList()
    val job = FinishedJob(lease, joined.size)
    lease.finishedJob = job
    joined.forEach { it.kept.add(job) }
    return joined.isNotEmpty()
}
