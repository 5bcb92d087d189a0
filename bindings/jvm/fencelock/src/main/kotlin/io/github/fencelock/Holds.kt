package io.github.fencelock

import java.time.Duration
import java.util.concurrent.TimeUnit.NANOSECONDS
import java.util.concurrent.locks.ReentrantLock
import kotlin.concurrent.withLock

/** A thread forgets its lost holds when it has this many holds, or twice as many as were left the last time. */
private const val FIRST_SWEEP = 64

/** A thread's hold on a [ThreadLock], from its first `lock` to its last `unlock`. Any thread may use it. */
public sealed interface Hold {
    /** The fencing token, as [Lease.fence]. */
    public val fence: Long

    /** The lease, for [Lease.onLost] for example; null if the lock expires at a fixed time. Don't release it. */
    public val lease: Lease?

    /** Whether the lock is held as far as this client knows. It needs no round trip. */
    public val isHeld: Boolean

    /**
     * Does nothing while the lock is held. For a fixed expiry it asks the server, which reports no loss by itself.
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

/** A hold with what only its thread uses. */
internal sealed class OwnHold : Hold {
    /** How often the thread has locked for each way of sharing: a writer may also read. */
    val counts = HashMap<Sharing, Int>(2)

    /** Does what [check] does, without a round trip. */
    abstract fun checkLocally()

    /** Asks the server whether the lock is held. Without an answer, [isHeld] decides. */
    fun isConfirmed(): Boolean {
        if (!isHeld) return false
        try {
            askServer()
        } catch (_: FencelockException) {
            // A loss shows in isHeld. Any other error must not keep `if (held) unlock()` from unlocking.
        }
        return isHeld
    }

    /** Makes a request after which [isHeld] is false if the server no longer has the lock. */
    protected abstract fun askServer()

    /** Releases the lock, and throws a [LockLostException] if it was lost before. */
    abstract fun release()

    /** Frees what is left of a lost hold. */
    open fun discard() {}
}

/** With whom a holder shares its lock. */
internal data class Sharing(val isShared: Boolean, val slots: Int?) {
    val isAlone: Boolean get() = !isShared && slots == null
}

/** A lock that is renewed in the background. */
internal class RenewedHold(override val lease: Lease) : OwnHold() {
    override val fence: Long get() = lease.fence
    override val isHeld: Boolean get() = lease.isHeld

    override fun check() = lease.check()

    override fun checkLocally() = lease.check()

    override fun askServer() = lease.renew()

    override fun renew(time: Duration) = lease.renew()

    override fun expireAfter(time: Duration) = lease.renew()

    override fun release() = lease.close()

    override fun discard() = lease.giveBack()
}

/**
 * A lock that expires at a fixed time. Programs rely on that expiry without ever unlocking, so the lease is abandoned
 * at once: neither the end of the process nor the expiry concerns the engine then. The owner token releases the lock.
 */
internal class ExpiringHold(granted: Lease) : OwnHold() {
    private val name = granted.name
    private val token = granted.ownerToken()

    /** Orders the changes of the expiry, so that [validity] is that of the server's last one. */
    private val changing = ReentrantLock()

    @Volatile
    private var validity = Validity(System.nanoTime(), granted.remaining.toMillis())

    @Volatile
    private var isRefused = false

    @Volatile
    private var isReleased = false

    override val fence: Long = granted.fence
    override val lease: Lease? get() = null
    override val isHeld: Boolean get() = !isReleased && !isRefused && validity.left > 0

    init {
        granted.abandon()
        granted.giveBack()
    }

    override fun check() {
        if (!isConfirmed()) checkLocally()
    }

    override fun checkLocally() {
        if (isReleased) throw NotHeldException("the lock ${printable(name)} was released before").at(name)
        if (!isHeld) throw loss()
    }

    override fun askServer() {
        if (!token.holdsLock()) isRefused = true
    }

    override fun renew(time: Duration) = changing.withLock {
        val renewed = change { token.keepAtLeast(time) }
        if (renewed.left > validity.left) validity = renewed
    }

    override fun expireAfter(time: Duration) = changing.withLock {
        val asked = Validity(System.nanoTime(), expiryMillis(time))
        try {
            validity = change { token.setExpiry(time) }
        } catch (_: UnsupportedException) {
            renew(time)
        } catch (unanswered: UnavailableException) {
            // The server may have shortened the lock.
            if (asked.left < validity.left) validity = asked
            throw unanswered
        }
    }

    private inline fun change(request: () -> Long?): Validity {
        checkLocally()
        val begun = System.nanoTime()
        request()?.let { return Validity(begun, it) }
        isRefused = true
        throw loss()
    }

    override fun release() {
        val wasHeld = isHeld
        isReleased = true
        val isConfirmed = try {
            token.release()
        } catch (failed: FencelockException) {
            if (failed !is UnavailableException && failed !is ClosedException) throw failed
            val line = "a release was not confirmed, so the lock may stay taken until it expires: ${failed.message}"
            write(System.Logger.Level.WARNING, line, mapOf("lock" to name, "fence" to fence))
            wasHeld
        }
        if (!isConfirmed) throw loss()
    }

    private fun loss(): LockLostException {
        val isOver = validity.left <= 0
        val (reason, what) = if (isOver) LossReason.EXPIRED to "has expired" else LossReason.REFUSED to "was taken away"
        return LockLostException("the lock ${printable(name)} $what, and another client may hold it", reason).at(name)
    }
}

/** A lock is held for `millis` from `since`, a value of `System.nanoTime`. The engine has allowed for drift. */
private class Validity(private val since: Long, private val millis: Long) {
    /** The remaining time in ms. */
    val left: Long get() = millis - NANOSECONDS.toMillis(System.nanoTime() - since)
}

/**
 * The table of the locks that each thread holds. Each client has one. With a table of their own, some [ThreadLock]s
 * behave as those of another process: a thread can't enter them because it holds the same name elsewhere.
 */
public class Holds {
    /** A thread's table ends with the thread. The garbage collector then finds its leases, which expire. */
    private val tables = ThreadLocal<Table?>()

    private class Table : HashMap<Pair<Client, String>, OwnHold>() {
        var sweepAt = FIRST_SWEEP
    }

    internal fun find(client: Client, name: String): OwnHold? = tables.get()?.get(client to name)

    internal fun add(client: Client, name: String, hold: OwnHold) {
        val table = tables.get() ?: Table().also(tables::set)
        if (table.size >= table.sweepAt) {
            // Nothing else removes a lock that has expired, and is never unlocked.
            table.values.removeIf { old -> (!old.isHeld).also { isLost -> if (isLost) old.discard() } }
            table.sweepAt = maxOf(FIRST_SWEEP, 2 * table.size)
        }
        table[client to name] = hold
    }

    internal fun remove(client: Client, name: String) {
        val table = tables.get() ?: return
        table.remove(client to name)
        if (table.isEmpty()) tables.remove()
    }
}
