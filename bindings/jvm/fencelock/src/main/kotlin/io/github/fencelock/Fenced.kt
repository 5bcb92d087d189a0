package io.github.fencelock

import io.github.fencelock.clients.ScriptCall
import io.github.fencelock.clients.ScriptSender
import io.github.fencelock.generated.releasedBefore
import java.lang.ref.Reference

/** Room for the lock's keys in a packed call. A long name needs more, and then a second call of the C library. */
private const val ROOM_FOR_LOCK_KEYS = 512

/**
 * Sends commands that Redis runs only for a lock's holder. [Fencelock.fenced] creates it.
 *
 * One script checks the fencing token and runs the commands, so a holder that has paused changes nothing. By default,
 * the data must be in the lock's database, and in a cluster in its slot. For data elsewhere, give a [mark].
 *
 * It is immutable, and as thread-safe as its Redis client. Each option returns a new object.
 */
public class Fenced internal constructor(
    private val sender: ScriptSender,
    /**
     * Returns the native handle of the [Lease] or the [Leases], or 0 after a lease's release. The function is null if
     * the program gave only a lock's name and a fencing token.
     */
    private val lease: (() -> Long)?,
    private val name: String,
    private val fence: Long,
    private val mark: ByteArray? = null,
    private val isBinary: Boolean = false,
) {
    private val nameBytes = utf8(name, "the name")

    /**
     * Compares the token with this key, which keeps the greatest one and never expires. The data may then be in any
     * Redis, and the lock on any backend. Reads must be fenced too: they raise the mark, so that no older holder writes
     * behind them. Give each slot of a semaphore its own mark.
     */
    public fun mark(key: String): Fenced = mark(utf8(key, "the mark"))

    /** Sets a mark whose key is not text. */
    public fun mark(key: ByteArray): Fenced = Fenced(sender, lease, name, fence, key.clone(), isBinary)

    /** Makes the replies contain each string as `byte[]`. By default, strings are decoded as UTF-8. */
    public fun binary(): Fenced = Fenced(sender, lease, name, fence, mark, isBinary = true)

    /** Runs the commands as [runBlocking]. A cancellation takes effect when the Redis client has returned. */
    @JvmSynthetic
    public suspend fun run(vararg commands: List<*>): List<Any?> = onIoThread { runBlocking(*commands) }

    /**
     * Runs all commands and returns their replies, or runs none. A command is a list of words: strings, `byte[]` and
     * numbers, to which no codec or serializer applies. A reply is a `String`, a `Long`, a `List` or null.
     *
     * The Redis client's own exceptions pass through. If its connection broke, the commands may have run.
     *
     * @throws LockLostException if the lease was lost, or Redis has refused the token. No command has run
     * @throws NotHeldException if the lease was released
     * @throws BackendException if a command has failed. The others have run: see [BackendException.replies]
     * @throws InvalidArgumentException for a command that is empty or can't run in a script, or inside a transaction
     * @throws UnsupportedException without a mark, if the lock lingers or is not on Redis
     */
    @JvmName("run")
    public fun runBlocking(vararg commands: List<*>): List<Any?> {
        val reply = sender.send(buildCall(packCommands(commands)))
        val status = reply.first() as Long
        val replies = reply.subList(1, reply.size).map(::convert)
        if (status <= 0) throwFailure(status, replies)
        return replies
    }

    private fun buildCall(commands: ByteArray): ScriptCall {
        val size = longArrayOf(2L * commands.size + ROOM_FOR_LOCK_KEYS)
        while (true) {
            val call = ByteArray(Math.toIntExact(size[0]))
            val handle = lease?.invoke() ?: 0L
            if (lease != null && handle == 0L) throw releasedBefore(name).toException()
            val given = nameBytes.takeIf { handle == 0L }
            val error = LongArray(1)
            val status = Native.fencelock_fenced_call_packed(
                handle, given, sizeOf(given), if (handle == 0L) fence else 0L, mark, sizeOf(mark),
                commands, sizeOf(commands), call, sizeOf(call), size, error,
            )
            // The handle must not be freed before this point.
            Reference.reachabilityFence(this)
            checkStatus(status, error)
            if (size[0] <= call.size) return unpackCall(call)
        }
    }

    private fun convert(reply: Any?): Any? = when (reply) {
        is ByteArray -> if (isBinary) reply else reply.decodeToString()
        is String -> if (isBinary) reply.toByteArray() else reply
        is List<*> -> reply.map(::convert)
        else -> reply
    }

    /** Throws for a refused token or a failed command. After a refusal, the engine checks whether the lease is lost. */
    private fun throwFailure(status: Long, replies: List<Any?>): Nothing {
        // A negative status is the number of the command that failed. Otherwise the script has refused to run, and for
        // several leases, the first reply tells which lock is lost.
        val failure = replies.getOrNull(maxOf(-status - 1, 0).toInt())
        val text = failure as? ByteArray ?: failure?.toString()?.toByteArray()
        val (handle, error) = (lease?.invoke() ?: 0L) to LongArray(1)
        val given = nameBytes.takeIf { handle == 0L }
        Native.fencelock_fenced_check(handle, given, sizeOf(given), status, text, sizeOf(text), error)
        Reference.reachabilityFence(this)
        throw takeException(error).also { if (it is BackendException) it.replies = replies }
    }

    override fun toString(): String = "Fenced(${printable(name)}, fence $fence)"
}

private fun sizeOf(bytes: ByteArray?): Long = bytes?.size?.toLong() ?: 0L
