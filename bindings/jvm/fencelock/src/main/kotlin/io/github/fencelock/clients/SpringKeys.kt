package io.github.fencelock.clients

import org.springframework.data.redis.connection.RedisConnectionFactory
import org.springframework.data.redis.connection.ReturnType.INTEGER
import org.springframework.data.redis.core.RedisCallback
import org.springframework.data.redis.core.RedisTemplate
import org.springframework.data.redis.core.StringRedisTemplate

/** Sets a probe's key. It expires after a minute, in case fencelock does not find it. */
private const val WRITE = "return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 60000) and 1 or 0"

private val PLACE_GETTERS = listOf("getHostName", "getPort", "getDatabase")

/** Writes keys as the replaced libraries do, by a `RedisConnectionFactory` or a `RedisTemplate`. */
internal class SpringKeys(redis: Any) {
    private val template = redis as? RedisTemplate<*, *> ?: StringRedisTemplate(redis as RedisConnectionFactory)

    /** Returns a value that changes with the factory's address or database. */
    fun place(): List<Any?> {
        val factory = template.requiredConnectionFactory.withoutProxies()
        return PLACE_GETTERS.map { factory.callIfPresent(it) }
    }

    /** Sets a short-lived key, and returns whether it was absent. */
    fun writeIfAbsent(key: String, value: String): Boolean? {
        val write = RedisCallback<Long?> {
            it.scriptingCommands().eval(WRITE.toByteArray(), INTEGER, 1, key.toByteArray(), value.toByteArray())
        }
        return template.execute(write)?.let { it == 1L }
    }
}
