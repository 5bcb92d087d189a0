package io.github.fencelock.shedlock

import io.github.fencelock.InternalFencelockApi
import io.github.fencelock.Lease
import io.github.fencelock.LockLostException
import io.github.fencelock.NotHeldException
import io.github.fencelock.UnsupportedException
import java.time.Duration

internal val log: System.Logger = System.getLogger("io.github.fencelock")

/** The lock that keeps other hosts from starting a running job. Each constructor throws if its lease is lost. */
internal sealed interface JobKey {
    val name: String

    /** Keeps the lock for a new `lockAtMostFor`. Returns whether the server still had the lock. */
    fun extend(most: Duration): Boolean

    /** Makes the lock expire after this time, which needs Redis. */
    fun expireAfter(least: Duration)

    /** Leaves the lock taken for at least this time. */
    fun keepAtLeast(least: Duration)

    /** Releases the lock. A second call does nothing. */
    fun release()

    /** Stops any renewal, so that the lock expires. It is used after a failed request. */
    fun abandon()
}

/** A lock that the server keeps until `lockAtMostUntil`, even if this host dies. */
@OptIn(InternalFencelockApi::class)
internal class FixedKey(lease: Lease) : JobKey {
    override val name = lease.name
    private val token = lease.abandonToToken()

    @Volatile
    private var isReleased = false

    override fun extend(most: Duration): Boolean = try {
        token.setExpiry(most) != null
    } catch (unsupported: UnsupportedException) {
        if (most > MAX_LEASE) throw unsupported
        // Only Redis shortens a lock. Elsewhere the provider's timer releases it in time.
        token.keepAtLeast(most) != null
    }

    override fun expireAfter(least: Duration) = warnIfLost(token.setExpiry(least) != null)

    override fun keepAtLeast(least: Duration) = warnIfLost(token.keepAtLeast(least) != null)

    override fun release() {
        if (isReleased) return
        isReleased = true
        warnIfLost(token.release())
    }

    override fun abandon() {}

    private fun warnIfLost(wasHeld: Boolean) {
        if (!wasHeld) log.log(System.Logger.Level.WARNING, "a job lost its lock $name, and may have run on two hosts")
    }
}

/** A lock that is renewed in the background, and so ends soon after this host has died or is cut off. */
@OptIn(InternalFencelockApi::class)
internal class RenewedKey(private val lease: Lease) : JobKey {
    override val name = lease.name

    init {
        lease.check()
    }

    override fun extend(most: Duration): Boolean = try {
        lease.renew()
        true
    } catch (_: LockLostException) {
        false
    } catch (_: NotHeldException) {
        false
    }

    override fun expireAfter(least: Duration) = lease.expireAfter(least)

    override fun keepAtLeast(least: Duration) = lease.abandon(least)

    override fun release() = lease.close()

    override fun abandon() = lease.abandon()
}

/** The longest expiry outside Redis. */
private val MAX_LEASE: Duration = Duration.ofHours(24)
