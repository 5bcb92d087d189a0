package io.github.fencelock

import java.time.Duration

/** The values of `FENCELOCK_TOKEN_…`. */
private const val CHECK = 0
private const val RELEASE = 1
private const val SET = 2
private const val AT_LEAST = 4

/** The shortest TTL that fencelock accepts, in ms. */
private const val MIN_TTL = 50L

/** Marks what only fencelock's own packages use. It may change in any version. */
@RequiresOptIn("This is for fencelock's own packages, and may change in any version.")
@Retention(AnnotationRetention.BINARY)
@Target(AnnotationTarget.CLASS, AnnotationTarget.FUNCTION)
public annotation class InternalFencelockApi

/** Converts a fixed expiry to ms. The bounds exclude 0 (release) and `Long.MAX_VALUE` (no expiry). */
internal fun expiryMillis(time: Duration): Long = wholeMillis(time).coerceIn(1, Long.MAX_VALUE - 1)

/**
 * The secret that identifies a lease on the server. It can act on the lock after the lease was abandoned.
 *
 * Each function blocks for a round trip. A result in ms says how long the lock is held from the start of the call, and
 * is null if the token does not hold the lock.
 */
@InternalFencelockApi
public class OwnerToken internal constructor(private val client: Client, name: String, private val token: ByteArray) {
    private val nameBytes = utf8(name, "the name")

    internal fun holdsLock(): Boolean = performAction(CHECK, 0) != null

    /** Releases the lock, and returns whether the token held it. */
    @JvmSynthetic
    public fun release(): Boolean = performAction(RELEASE, 0) != null

    /** Sets the expiry. An earlier one, or more than 24 h, is unsupported except for exclusive locks on Redis. */
    @JvmSynthetic
    public fun setExpiry(time: Duration): Long? = performAction(SET, expiryMillis(time))

    @JvmSynthetic
    public fun keepAtLeast(time: Duration): Long? = performAction(AT_LEAST, maxOf(MIN_TTL, expiryMillis(time)))

    private fun performAction(action: Int, time: Long): Long? = callBlocking {
        val (held, valid, error) = Triple(IntArray(1), LongArray(1), LongArray(1))
        val status = Native.fencelock_token_action(
            client.handle, nameBytes, nameBytes.size.toLong(), token, token.size.toLong(),
            action, time, 0, held, valid, error,
        )
        checkStatus(status, error)
        if (held[0] == 0) null else valid[0].takeUnless { it == FOREVER } ?: Long.MAX_VALUE
    }
}
