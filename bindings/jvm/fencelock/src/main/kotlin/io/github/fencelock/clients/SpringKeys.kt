package io.github.fencelock.clients

import org.springframework.dao.DataAccessException
import org.springframework.data.redis.connection.RedisConnectionFactory
import org.springframework.data.redis.connection.ReturnType.INTEGER
import org.springframework.data.redis.core.RedisCallback
import org.springframework.data.redis.core.RedisTemplate
import org.springframework.data.redis.core.StringRedisTemplate

/**
 * Sets a probe: a key that fencelock must then find and delete, to show that both clients see the same keys. It expires
 * after a minute, in case fencelock does not find it.
 */
private const val WRITE = "return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 60000) and 1 or 0"

/** How Redis begins its reply to a command that this user may never run. Spring has no exception class for that. */
private val FORBIDDEN = Regex("^(NOPERM|ERR unknown command|ERR The user executing|ERR ACL failure)")

private val PLACE_GETTERS = listOf("getHostName", "getPort", "getDatabase")

/**
 * Writes keys through a `RedisConnectionFactory` or a `RedisTemplate`, as the lock libraries do that fencelock's
 * drop-ins replace. `KeyCheck` then tests whether fencelock sees those keys.
 */
internal class SpringKeys(redis: Any) {
    private val template = redis as? RedisTemplate<*, *> ?: StringRedisTemplate(redis as RedisConnectionFactory)

    /** Returns a value that changes with the factory's address or database. */
    fun place(): List<Any?> {
        val factory = template.requiredConnectionFactory.withoutProxies()
        return PLACE_GETTERS.map { factory.callIfPresent(it) }
    }

    /** Sets a short-lived key, and returns whether it was absent; null if the client may not write it. */
    fun writeIfAbsent(key: String, value: String): Boolean? {
        val write = RedisCallback<Long?> {
            it.scriptingCommands().eval(WRITE.toByteArray(), INTEGER, 1, key.toByteArray(), value.toByteArray())
        }
        try {
            // In a transaction, the template only queues the command, so another connection must answer.
            val reply = template.execute(write) ?: template.requiredConnectionFactory.connection.use(write::doInRedis)
            return reply?.let { it == 1L }
        } catch (failed: DataAccessException) {
            if (FORBIDDEN.containsMatchIn(failed.mostSpecificCause.message.orEmpty())) return null
            throw failed
        }
    }
}
