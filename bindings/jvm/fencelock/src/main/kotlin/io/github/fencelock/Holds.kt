package io.github.fencelock

import java.time.Duration
import java.util.concurrent.TimeUnit.NANOSECONDS
import java.util.concurrent.locks.ReentrantLock
import kotlin.concurrent.withLock

/** A thread's lost holds are swept when its table has this size, or twice the size that the last sweep left. */
private const val MIN_SWEEP_SIZE = 64

/** A thread's hold on a [ThreadLock], from its first `lock` to its last `unlock`. Any thread may use it. */
public sealed interface Hold {
    /** The fencing token, as [Lease.fence]. */
    public val fence: Long

    /** The lease, for [Lease.onLost] for example; null if the lock expires at a fixed time. Don't release it. */
    public val lease: Lease?

    /** Whether the lock is held as far as this client knows. It needs no round trip. */
    public val isHeld: Boolean

    /**
     * Does nothing while the lock is held. With a fixed expiry it queries the server, which reports no loss by itself.
     *
     * @throws LockLostException if the lock was lost, or has expired
     * @throws NotHeldException if the lock was released
     */
    public fun check()

    /**
     * Moves a fixed expiry to this time from now, 24 h at most, but never to an earlier time. A lock that is renewed in
     * the background is renewed for its own TTL. The errors are those of [check] and [Lease.renew].
     */
    public fun renew(time: Duration)

    /**
     * Does the same as [renew]. For an exclusive lock on Redis, the time may also be earlier than the present expiry,
     * or more than 24 h.
     */
    public fun expireAfter(time: Duration)
}

/** A [Hold] with the state and the operations that only its owning thread uses. */
internal sealed class ThreadHold : Hold {
    /** The thread's hold count for each mode of sharing, as a writer may also hold the read lock. */
    val counts = HashMap<Sharing, Int>(2)

    /** Does what [check] does, without a round trip. */
    abstract fun checkLocally()

    /** Verifies on the server that the lock is held. If the server doesn't respond, [isHeld] decides. */
    fun isConfirmed(): Boolean {
        if (!isHeld) return false
        try {
            verifyOnServer()
        } catch (_: FencelockException) {
            // Ignore the error: a loss shows in isHeld, and other errors must not stop `if (held) unlock()`.
        }
        return isHeld
    }

    /** Sends a request, after which [isHeld] is false if the server no longer has the lock. */
    protected abstract fun verifyOnServer()

    /** Releases the lock, and throws a [LockLostException] if it was lost before. */
    abstract fun release()

    /** Frees the resources of a lost hold. */
    open fun discard() {}
}

/** The mode in which a lock is held: exclusively, as a reader, or in a slot. */
internal data class Sharing(val isShared: Boolean, val slots: Int?) {
    val isExclusive: Boolean get() = !isShared && slots == null
}

/** A hold whose lease is renewed in the background, or has a lease time and was taken inside a transaction. */
internal class LeaseHold(override val lease: Lease) : ThreadHold() {
    override val fence: Long get() = lease.fence
    override val isHeld: Boolean get() = lease.isHeld

    override fun check() = lease.check()

    override fun checkLocally() = lease.check()

    override fun verifyOnServer() = lease.renew()

    override fun renew(time: Duration) = lease.renew()

    override fun expireAfter(time: Duration) = lease.renew()

    override fun release() = lease.close()

    override fun discard() = lease.releaseNoWait()
}

/**
 * A hold that expires at a fixed time. Programs rely on that expiry without ever unlocking, so the lease is abandoned
 * at once: the engine then neither releases it at exit nor reports its expiry. Later requests use the owner token.
 */
@OptIn(InternalFencelockApi::class)
internal class ExpiringHold(granted: Lease) : ThreadHold() {
    private val name = granted.name

    /** Serializes changes of the expiry, so that [validity] matches the last change on the server. */
    private val expiryLock = ReentrantLock()

    @Volatile
    private var validity = Validity(System.nanoTime(), granted.remaining.toMillis())

    @Volatile
    private var isLostOnServer = false

    @Volatile
    private var isReleased = false

    override val fence: Long = granted.fence
    override val lease: Lease? get() = null
    override val isHeld: Boolean get() = !isReleased && !isLostOnServer && validity.remaining > 0

    private val token = granted.abandonToToken()

    override fun check() {
        if (!isConfirmed()) checkLocally()
    }

    override fun checkLocally() {
        if (isReleased) throw NotHeldException("the lock ${printable(name)} was released before").forLock(name)
        if (!isHeld) throw lossException()
    }

    override fun verifyOnServer() {
        if (!token.holdsLock()) isLostOnServer = true
    }

    override fun renew(time: Duration) = expiryLock.withLock {
        val renewed = changeExpiry { token.keepAtLeast(time) }
        if (renewed.remaining > validity.remaining) validity = renewed
    }

    override fun expireAfter(time: Duration) = expiryLock.withLock {
        val requested = Validity(System.nanoTime(), expiryMillis(time))
        try {
            validity = changeExpiry { token.setExpiry(time) }
        } catch (_: UnsupportedException) {
            renew(time)
        } catch (unavailable: UnavailableException) {
            // The request may have reached the server and shortened the lock.
            if (requested.remaining < validity.remaining) validity = requested
            throw unavailable
        }
    }

    private inline fun changeExpiry(request: () -> Long?): Validity {
        checkLocally()
        val begun = System.nanoTime()
        request()?.let { return Validity(begun, it) }
        isLostOnServer = true
        throw lossException()
    }

    override fun release() {
        val wasHeld = isHeld
        isReleased = true
        val isConfirmed = try {
            token.release()
        } catch (failed: FencelockException) {
            // Only log the failed release. An exception would make the caller repeat work that has succeeded.
            val line = "a release was not confirmed, so the lock may stay taken until it expires: ${failed.message}"
            // In an outage the engine warns, and combines its warnings.
            val level = if (failed is UnavailableException) System.Logger.Level.DEBUG else System.Logger.Level.WARNING
            writeLog(level, line, mapOf("lock" to name, "fence" to fence))
            wasHeld
        }
        if (!isConfirmed) throw lossException()
    }

    private fun lossException(): LockLostException {
        val hasExpired = validity.remaining <= 0
        val (reason, what) =
            if (hasExpired) LossReason.EXPIRED to "has expired" else LossReason.REFUSED to "was taken away"
        return LockLostException("the lock ${printable(name)} $what, and another client may hold it", reason)
            .forLock(name)
    }
}

/** A lock's validity: `millis` from `since`, a value of `System.nanoTime`. The engine has subtracted clock drift. */
private class Validity(private val since: Long, private val millis: Long) {
    /** The remaining time in ms. */
    val remaining: Long get() = millis - NANOSECONDS.toMillis(System.nanoTime() - since)
}

/**
 * The table of the locks that each thread holds. Each client has one. [ThreadLock]s with a separate table behave like
 * those of another process: holding the same name through another table doesn't let a thread reenter them.
 */
public class Holds {
    /**
     * A thread's table ends with the thread. Its leases are then garbage-collected. A drop-in's lease then expires, and
     * any other stays held until its client closes.
     */
    private val tables = ThreadLocal<Table?>()

    private class Table : HashMap<Pair<Client, String>, ThreadHold>() {
        var sweepAt = MIN_SWEEP_SIZE
    }

    internal fun find(client: Client, name: String): ThreadHold? = tables.get()?.get(client to name)

    internal fun add(client: Client, name: String, hold: ThreadHold) {
        val table = tables.get() ?: Table().also(tables::set)
        if (table.size >= table.sweepAt) {
            // Without this sweep, holds that expire and are never unlocked would accumulate.
            table.values.removeIf { old -> (!old.isHeld).also { isLost -> if (isLost) old.discard() } }
            table.sweepAt = maxOf(MIN_SWEEP_SIZE, 2 * table.size)
        }
        table[client to name] = hold
    }

    internal fun remove(client: Client, name: String) {
        val table = tables.get() ?: return
        table.remove(client to name)
        if (table.isEmpty()) tables.remove()
    }
}
