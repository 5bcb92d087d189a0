package io.github.fencelock

import io.github.fencelock.clients.SpringKeys
import io.github.fencelock.clients.isA
import java.util.UUID
import java.util.concurrent.CompletableFuture
import java.util.concurrent.TimeUnit.SECONDS

/** How long callers wait for a check, in seconds. The program's pool may have no free connection, and no time limit. */
private const val CHECK_TIMEOUT = 2L

/** How many checks may end without a result before the Redis client's settings are trusted. */
private const val MAX_FAILED_CHECKS = 3

/** How many characters of the lock's name begin a probe's key, so that an ACL treats both alike. */
private const val PROBE_NAME_LENGTH = 100

/**
 * Proves that a drop-in's client sees the keys of Spring's Redis client. A subclass can select a database, and a
 * factory can be given another one. Old and migrated processes would then hold a lock together.
 *
 * Other clients are not checked: Jedis's pools undo a `SELECT`, and Lettuce's and Redisson's own clients take no locks
 * that a drop-in shares.
 */
@InternalFencelockApi
public class KeyCheck(redis: Any, private val client: Client) {
    private val keys = if (redis.isA("org.springframework.data.redis.")) SpringKeys(redis) else null
    private val firstPlace = keys?.place()

    @Volatile
    private var isSettled = false

    private var failedChecks = 0

    /** The running check, whose result is false if the keys differ. It completes early if it is overdue. */
    private var running: CompletableFuture<Boolean>? = null

    /**
     * Checks the keys before an acquire: once, and at each call after a change of the factory's address or database.
     * A check that can't run refuses nothing, and delays its callers by 2 s at most.
     *
     * @throws InvalidArgumentException if the Redis client writes its keys elsewhere
     */
    public fun beforeAcquire(name: String) {
        if (keys == null || (isSettled && keys.place() == firstPlace) || begin(keys, name).join()) return
        throw InvalidArgumentException(
            "lock ${printable(name)}: the Redis client does not write its keys where its settings said when the " +
                "drop-in was made, as after a change of its database; give the drop-in a client of fencelock, " +
                "connected by the right URL",
        )
    }

    @Synchronized
    private fun begin(keys: SpringKeys, name: String): CompletableFuture<Boolean> {
        running?.let { return it }
        val result = CompletableFuture<Boolean>().completeOnTimeout(true, CHECK_TIMEOUT, SECONDS)
        running = result
        Thread({ finish(result, runCatching { compare(keys, name) }.getOrNull()) }, "fencelock-key-check")
            .apply { isDaemon = true }
            .start()
        return result
    }

    @Synchronized
    private fun finish(result: CompletableFuture<Boolean>, isSame: Boolean?) {
        running = null
        isSettled = isSame ?: (++failedChecks >= MAX_FAILED_CHECKS)
        result.complete(isSame != false)
    }

    /** Returns whether fencelock finds a key that the Redis client writes; null if that can't be told. */
    private fun compare(keys: SpringKeys, name: String): Boolean? {
        val token = UUID.randomUUID().toString()
        val key = "${name.take(PROBE_NAME_LENGTH)}:fl:probe:$token"
        if (keys.writeIfAbsent(key, token) != true) return null
        if (OwnerToken(client, key, token.toByteArray()).release()) return true
        // A mock has written nothing, and a server may have lost the key. Otherwise this write fails.
        return if (keys.writeIfAbsent(key, token) == false) false else null
    }
}
