package io.github.fencelock

import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.cancel
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.future.await
import kotlinx.coroutines.isActive
import kotlinx.coroutines.runInterruptible
import kotlinx.coroutines.withContext
import java.time.Duration
import java.util.Optional
import java.util.concurrent.CompletableFuture
import kotlin.time.toJavaDuration
import kotlin.time.Duration as KotlinDuration

/**
 * Up to 10,000 locks that are held together: all or none. [Client.lockAll] makes it.
 *
 * In Kotlin, the functions suspend, and those that end in `Blocking` block. In Java, the blocking ones have the names
 * without `Blocking`.
 */
public class Locks internal constructor(private val locks: List<Lock>) {
    private val first = locks.firstOrNull()?.combinedWith(locks.drop(1))
        ?: throw InvalidArgumentException("lockAll was given no locks; give at least one")

    /**
     * Acquires all locks, and waits in the queue of each that is taken: without limit, or up to the timeout for all
     * together. Zero makes one attempt. The leases are in the order of the locks. The errors are those of
     * [Lock.acquire]. They name the lock that was unavailable, and no lock is held afterwards.
     */
    @JvmSynthetic
    public suspend fun acquire(timeout: KotlinDuration = KotlinDuration.INFINITE): Leases =
        collectLeases(first.acquire(timeout))

    /** Acquires all locks if they are free at this moment. Returns null if one is taken. */
    @JvmSynthetic
    public suspend fun tryAcquire(): Leases? = first.tryAcquire()?.let(::collectLeases)

    /**
     * Acquires all locks, runs an action, and always releases the locks. If a lease is lost, the action is cancelled,
     * and the call fails with [LockLostException].
     */
    @JvmSynthetic
    public suspend fun <T> withLocks(
        timeout: KotlinDuration = KotlinDuration.INFINITE,
        action: suspend (List<Lease>) -> T,
    ): T {
        val leases = acquire(timeout)
        val result = runCatching {
            coroutineScope {
                leases.forEach { it.addLossListener { cancel("the lock was lost") } }
                action(leases)
            }
        }
        val failure = result.exceptionOrNull()
        val shouldReportLoss =
            failure == null || (failure is CancellationException && currentCoroutineContext().isActive)
        val errors = withContext(NonCancellable) { leases.beginClose().map { it.await() } }
        // Throwing for an unconfirmed release would make the caller repeat work that has succeeded.
        if (shouldReportLoss) errors.findLast { it is LockLostException }?.let { throw it }
        return result.getOrThrow()
    }

    /** Acquires all locks, and waits in the queue of each without limit. An interrupt ends the wait. */
    @JvmName("acquire")
    @Throws(InterruptedException::class)
    public fun acquireBlocking(): Leases = collectLeases(first.acquireBlocking())

    /** Acquires all locks, and waits up to the timeout for all together. Zero makes one attempt. */
    @JvmName("acquire")
    @Throws(InterruptedException::class)
    public fun acquireBlocking(timeout: Duration): Leases = collectLeases(first.acquireBlocking(timeout))

    /** Acquires all locks if they are free at this moment. The result is empty if one is taken. */
    @JvmName("tryAcquire")
    @Throws(InterruptedException::class)
    public fun tryAcquireBlocking(): Optional<Leases> = first.tryAcquireBlocking().map(::collectLeases)

    private fun collectLeases(lease: Lease) = Leases(listOf(lease) + locks.drop(1).map { lease.next(it.name) })

    override fun toString(): String = "Locks(${locks.joinToString { printable(it.name) }})"
}

/** The leases of several locks, in the order of the locks. Closing this list releases them together. */
public class Leases internal constructor(private val leases: List<Lease>) :
    List<Lease> by leases,
    AutoCloseable {
    /** Releases all leases that were not released before. A loss is thrown after the last release. */
    override fun close() {
        // A single release is faster on the thread's own connection.
        if (size == 1) return leases[0].close()
        val failures = beginClose().mapNotNull { it.join()?.withCallerFrames() }
        endScope { throw failures.find { it is LockLostException } ?: failures.firstOrNull() ?: return }
    }

    /** Starts every release, and returns the results of [Lease.beginClose] in the order of the leases. */
    internal fun beginClose(): List<CompletableFuture<Throwable?>> {
        // A waiting set queues at its first name. If that comes last, it finds the others free.
        val releases = leases.sortedByDescending { it.name }.associateWith { it.beginClose() }
        return leases.map(releases::getValue)
    }

    override fun toString(): String = leases.toString()
}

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
        return lock.runWithLease(if (timeout == null) lock.acquire() else lock.acquire(timeout)) {
            if (it.isDone) return@runWithLease false
            runJob(it, job)
        }
    }

    /** Runs the job as [run], and blocks the thread. A lost lease does not stop the job. */
    @JvmName("run")
    @Throws(Exception::class)
    public fun runBlocking(job: Job): Boolean {
        val lock = jobLock()
        return (if (timeout == null) lock.acquireBlocking() else lock.acquireBlocking(timeout)).use {
            !it.isDone && runJob(it, job)
        }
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
        return jobLock.runWithLease(lease) { runJob(it, job) }
    }

    /** Runs the job as [run], and blocks the thread. A lost lease does not stop the job. */
    @JvmName("run")
    @Throws(Exception::class)
    public fun runBlocking(job: Job): Boolean {
        val lease = jobLock.tryAcquireBlocking().orElse(null) ?: return false
        return lease.use { runJob(it, job) }
    }
}

/** Runs a job, marks it as done, and returns true. */
private suspend fun runJob(lease: Lease, job: suspend (Lease) -> Unit): Boolean {
    try {
        job(lease)
        // A cancelled job that returns is not marked either: it may have stopped halfway, at a check of `isActive`.
        runInterruptible(Dispatchers.IO) { lease.markDone() }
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

private fun runJob(lease: Lease, job: Job): Boolean {
    job.run(lease)
    lease.markDone()
    return true
}
