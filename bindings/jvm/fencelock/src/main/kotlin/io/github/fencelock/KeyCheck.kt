package io.github.fencelock

import io.github.fencelock.clients.SpringKeys
import io.github.fencelock.clients.isA
import java.util.UUID
import java.util.concurrent.atomic.AtomicBoolean

/**
 * How many characters of the lock's name begin the key of a probe, so that an ACL treats that key like the lock's. A
 * probe is a short-lived key that the Redis client writes, and that fencelock must then find.
 */
private const val PROBE_NAME_LENGTH = 100
private const val OWNER_TOKEN_DIGITS = 22

/**
 * Checks that a drop-in, which replaces another lock library, sees the same keys as Spring's Redis client. fencelock
 * connects by that client's settings, but a subclass can select another database, and a factory can be given another
 * one later. A process with the old library and one with the drop-in could then hold the same lock.
 *
 * Other clients are not checked: Jedis's pools undo a `SELECT`, and Lettuce's and Redisson's own clients take no locks
 * that a drop-in shares.
 */
@InternalFencelockApi
public class KeyCheck(redis: Any, private val client: Client) {
    private val keys = if (redis.isA("org.springframework.data.redis.")) SpringKeys(redis) else null
    private val firstPlace = keys?.place()

    private val isNew = AtomicBoolean(true)

    @Volatile
    private var isSettled = false

    /**
     * Checks the keys before an acquire: once, and at each call after a change of the factory's address or database.
     * The check waits for the Redis client, and throws its errors, as the replaced library would. A client that may not
     * write the probe is trusted until such a change.
     *
     * @throws InvalidArgumentException if the Redis client writes its keys elsewhere
     */
    public fun beforeAcquire(name: String) {
        if (keys == null) return
        val hasMoved = keys.place() != firstPlace
        if (isSettled && !hasMoved) return
        isSettled = compare(keys, name) ?: !hasMoved
        if (isSettled) return
        throw InvalidArgumentException(
            "lock ${printable(name)}: the Redis client does not write its keys where its settings said when the " +
                "drop-in was made, as after a change of its database; set the database in the factory's " +
                "configuration beforehand, or give the drop-in a client of fencelock, connected by the right URL",
        )
    }

    /** Returns whether fencelock finds a key that the Redis client writes; null if that can't be told. */
    private fun compare(keys: SpringKeys, name: String): Boolean? {
        val random = UUID.randomUUID().toString().replace("-", "").take(OWNER_TOKEN_DIGITS)
        val key = "${name.take(PROBE_NAME_LENGTH)}:fl:probe:$random"
        // The value has the form of an owner token, as deleting any other takes two round trips.
        val token = "fl1-$random"
        // Any request makes fencelock connect while the Redis client writes. The release below reports a failure.
        if (isNew.getAndSet(false)) Thread.startVirtualThread { runCatching { client.inspectBlocking(key) } }
        if (keys.writeIfAbsent(key, token) != true) return null
        try {
            if (OwnerToken(client, key, token.toByteArray()).release()) return true
        } catch (_: DeniedException) {
            return null
        }
        // fencelock has not found the probe. If a second write finds it, the two clients see different keys. Otherwise
        // the Redis client is a mock, or the server has lost the probe, which proves nothing.
        return if (keys.writeIfAbsent(key, token) == false) false else null
    }
}
