package io.github.fencelock

import java.time.Duration
import java.util.concurrent.TimeUnit.NANOSECONDS

/** The default response timeout, in ms. A shorter wait may end before a slow server has answered. */
private const val SHORT_WAIT = 5_000L

/** The longest fixed time that a waiter is granted at first: one that is stopped or cut off gets the lock too. */
private val QUEUED_TTL: Duration = Duration.ofSeconds(10)

/** One call of a [ThreadLock] that asks the server. Its `timeout`, in ms, only limits the wait for a taken lock. */
internal class Acquisition(
    private val lock: Lock,
    private val timeout: Long,
    private val expiry: Duration?,
    private val isInterruptible: Boolean,
) {
    private val begun = System.nanoTime()
    private val isShort = timeout != FOREVER && timeout < SHORT_WAIT

    /** An extension by the owner token would not wait for the replicas that the lock asks for. */
    private val queuedExpiry = if (lock.wantsReplicas) expiry else expiry?.coerceAtMost(QUEUED_TTL)

    /** Returns null if another client still holds the lock at the end of the wait. */
    fun run(): OwnHold? {
        if (!isShort && queuedExpiry == expiry) return ask(timeout, expiry)
        try {
            ask(0, expiry)?.let { return it }
        } catch (down: UnavailableException) {
            // The server may be back before the wait ends.
            return queue(left().takeIf { it != 0L } ?: throw down)
        }
        return try {
            queue(left())
        } catch (silent: UnavailableException) {
            // The server has just said that the lock is taken, so a late answer means no outage.
            if (isShort) null else throw silent
        }
    }

    private tailrec fun queue(wait: Long): OwnHold? {
        if (wait == 0L) return null
        val hold = ask(wait, queuedExpiry) ?: return null
        return if (expiry == null || queuedExpiry == expiry || extends(hold, expiry)) hold else queue(left())
    }

    /** Returns false if the grant has lapsed before this thread came to extend it. */
    private fun extends(hold: OwnHold, expiry: Duration): Boolean = try {
        hold.renew(expiry)
        true
    } catch (_: LockLostException) {
        false
    } catch (failed: FencelockException) {
        // The server may have extended the lock without an answer.
        runCatching(hold::release)
        throw failed
    }

    private fun ask(wait: Long, expiry: Duration?): OwnHold? {
        val wanted = if (expiry == null) lock else lock.renew(false).ttl(maxOf(expiry, SHORTEST_TTL))
        val lease = try {
            if (isInterruptible) wanted.awaitBlocking(wait) else wanted.awaitUninterruptibly(wait)
        } catch (_: AcquireTimeoutException) {
            return null
        }
        return if (expiry == null) RenewedHold(lease) else ExpiringHold(lock.client, lease)
    }

    private fun left(): Long =
        if (timeout == FOREVER) FOREVER else maxOf(0, timeout - NANOSECONDS.toMillis(System.nanoTime() - begun))
}
