package io.github.fencelock

/**
 * Makes a graceful close of this client wait for a job whose lock has a fixed expiry, until the result is closed.
 *
 * @param marker Returns a shared lock that the client may hold while it waits. It is called only at the close.
 * @throws ClosedException if the client is closing
 */
@InternalFencelockApi
@JvmSynthetic
public fun Client.registerJob(marker: () -> Lock): AutoCloseable = runningJobs.add(marker)

/**
 * The running jobs of one client whose locks have a fixed expiry. A graceful close waits only for leases, which these
 * jobs have abandoned. So the close acquires one lease for all of them, and the last job releases it.
 */
internal class RunningJobs {
    /** Guards all fields. */
    private val mutex = Any()
    private val jobs = HashSet<Job>()
    private var isClosing = false
    private var markerLease: Lease? = null

    fun add(marker: () -> Lock): AutoCloseable = synchronized(mutex) {
        if (isClosing) throw ClosedException("the client was closed; connect a new client")
        Job(marker).also(jobs::add)
    }

    /** Refuses further jobs, and acquires the lease that keeps the client open, if a job is running. */
    fun delayClose(): Unit = synchronized(mutex) {
        if (isClosing) return
        isClosing = true
        val marker = jobs.firstOrNull()?.marker?.invoke() ?: return
        try {
            markerLease = marker.awaitUninterruptibly(0)
        } catch (failed: FencelockException) {
            val line = "the client closes without waiting for its jobs, so their locks expire: ${failed.message}"
            writeLog(System.Logger.Level.WARNING, line, mapOf("lock" to marker.name))
        }
    }

    private inner class Job(val marker: () -> Lock) : AutoCloseable {
        override fun close(): Unit = synchronized(mutex) {
            // The close itself waits for the response to this release.
            if (jobs.remove(this) && jobs.isEmpty()) markerLease?.releaseNoWait()
        }
    }
}
