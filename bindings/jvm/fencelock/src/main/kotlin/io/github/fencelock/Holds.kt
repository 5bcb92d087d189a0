package io.github.fencelock

import java.time.Duration
import java.util.concurrent.atomic.AtomicLong

/** The shortest TTL that fencelock accepts. */
internal val SHORTEST_TTL: Duration = Duration.ofMillis(50)

/** A thread forgets its lost holds when it has this many holds, or twice as many as were left the last time. */
private const val FIRST_SWEEP = 64

/** A thread's hold on a [ThreadLock], from its first `lock` to its last `unlock`. Any thread may use it. */
public sealed interface Hold {
    /** The fencing token, as [Lease.fence]. */
    public val fence: Long

    /** The lease, for [Lease.onLost] for example; null if the lock expires at a fixed time. Don't release it. */
    public val lease: Lease?

    /** Whether the lock is held at this moment. It needs no round trip. */
    public val isHeld: Boolean

    /**
     * Does nothing while the lock is held.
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
}

/** A hold with what only its thread uses. */
internal sealed class OwnHold : Hold {
    /** How often the thread has locked for each way of sharing: a writer may also read. */
    val counts = HashMap<Sharing, Int>(2)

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

    override fun renew(time: Duration) = lease.renew()

    override fun release() = lease.close()

    override fun discard() = lease.giveBack()
}

/**
 * A lock that expires at a fixed time. Programs rely on that expiry without ever unlocking, so the lease is abandoned
 * at once: neither the end of the process nor the expiry concerns the engine then. The owner token releases the lock.
 */
internal class ExpiringHold(private val client: Client, granted: Lease) : OwnHold() {
    private val name = granted.name
    private val nameBytes = utf8(name, "the name")
    private val nameLength = nameBytes.size.toLong()
    private val token = granted.ownerToken()
    private val end = AtomicLong(System.nanoTime() + granted.remaining.toNanos())

    @Volatile
    private var isRefused = false

    @Volatile
    private var isReleased = false

    override val fence: Long = granted.fence
    override val lease: Lease? get() = null
    override val isHeld: Boolean get() = !isReleased && !isRefused && !isOver
    private val isOver: Boolean get() = end.get() - System.nanoTime() <= 0

    init {
        granted.abandon()
        granted.giveBack()
    }

    override fun check() {
        if (isReleased) throw NotHeldException("the lock $name was released before").also { it.lock = name }
        if (!isHeld) throw loss()
    }

    override fun renew(time: Duration) {
        check()
        val (begun, ttl) = System.nanoTime() to maxOf(time, SHORTEST_TTL)
        isRefused = !byToken { held, error ->
            Native.fencelock_renew_by_token(client.handle, nameBytes, nameLength, token, wholeMillis(ttl), held, error)
        }
        if (isRefused) throw loss()
        // The server's clock may be faster than this one.
        val next = begun + ttl.minus(ttl.dividedBy(100)).minusMillis(2).toNanos()
        end.updateAndGet { if (next - it > 0) next else it }
    }

    override fun release() {
        val wasHeld = isHeld
        isReleased = true
        val isConfirmed = try {
            byToken { held, error ->
                Native.fencelock_release_by_token(client.handle, nameBytes, nameLength, token, held, error)
            }
        } catch (failed: FencelockException) {
            if (failed !is UnavailableException && failed !is ClosedException) throw failed
            val line = "a release was not confirmed, so the lock may stay taken until it expires: ${failed.message}"
            write(System.Logger.Level.WARNING, line, mapOf("lock" to name, "fence" to fence))
            wasHeld
        }
        if (!isConfirmed) throw loss()
    }

    private fun loss(): LockLostException {
        val (reason, what) = if (isOver) LossReason.EXPIRED to "has expired" else LossReason.REFUSED to "was taken away"
        return LockLostException("the lock $name $what, and another client may hold it", reason).also { it.lock = name }
    }

    /** Makes a call with the owner token, and returns whether the token held the lock. */
    private fun byToken(call: (IntArray, LongArray) -> Int): Boolean = blocking {
        val (held, error) = IntArray(1) to LongArray(1)
        ensure(call(held, error), error)
        held[0] != 0
    }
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
