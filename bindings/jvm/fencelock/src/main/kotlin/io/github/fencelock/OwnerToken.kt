package io.github.fencelock

import java.time.Duration

/** The values of `FENCELOCK_TOKEN_…`. */
private const val CHECK = 0
private const val RELEASE = 1
private const val SET = 2
private const val AT_LEAST = 4

/** The shortest TTL that fencelock accepts, in ms. */
private const val SHORTEST_TTL = 50L

/** Marks what only fencelock's own packages use. It may change in any version. */
@RequiresOptIn("This is for fencelock's own packages, and may change in any version.")
@Retention(AnnotationRetention.BINARY)
@Target(AnnotationTarget.FUNCTION)
public annotation class InternalFencelockApi

/** Converts a fixed expiry to ms. The bounds avoid the two values that mean a release and no expiry. */
internal fun expiryMillis(time: Duration): Long = wholeMillis(time).coerceIn(1, Long.MAX_VALUE - 1)

/**
 * The secret by which the server knows a lease. It still acts on the lock after the lease was abandoned.
 *
 * Each function blocks for a round trip. A result in ms says how long the lock is held from the start of the call, and
 * is null if the token does not hold the lock.
 */
internal class OwnerToken(private val client: Client, name: String, private val token: ByteArray) {
    private val nameBytes = utf8(name, "the name")

    fun holdsLock(): Boolean = act(CHECK, 0) != null

    /** Returns whether the token held the lock. */
    fun release(): Boolean = act(RELEASE, 0) != null

    /** An earlier expiry or more than 24 h needs an exclusive lock on Redis, or throws an [UnsupportedException]. */
    fun setExpiry(time: Duration): Long? = act(SET, expiryMillis(time))

    fun keepAtLeast(time: Duration): Long? = act(AT_LEAST, maxOf(SHORTEST_TTL, expiryMillis(time)))

    private fun act(action: Int, time: Long): Long? = blocking {
        val (held, valid, error) = Triple(IntArray(1), LongArray(1), LongArray(1))
        val status = Native.fencelock_token_action(
            client.handle, nameBytes, nameBytes.size.toLong(), token, token.size.toLong(),
            action, time, 0, held, valid, error,
        )
        ensure(status, error)
        if (held[0] == 0) null else valid[0].takeUnless { it == FOREVER } ?: Long.MAX_VALUE
    }
}
