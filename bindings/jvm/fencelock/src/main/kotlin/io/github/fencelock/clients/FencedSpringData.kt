package io.github.fencelock.clients

import org.springframework.data.redis.connection.RedisConnection
import org.springframework.data.redis.connection.RedisConnectionFactory
import org.springframework.data.redis.core.RedisCallback
import org.springframework.data.redis.core.RedisTemplate
import org.springframework.data.redis.core.StringRedisTemplate
import org.springframework.data.redis.serializer.StringRedisSerializer

/** Returns the sender for a `RedisConnectionFactory` or a `RedisTemplate`; null for any other object. */
internal fun springSender(redis: Any): ScriptSender? {
    val template = if (redis is RedisConnectionFactory) StringRedisTemplate(redis) else redis
    if (template !is RedisTemplate<*, *>) return null
    val serializer: Any? = template.keySerializer
    if (serializer?.javaClass != StringRedisSerializer::class.java) {
        refuseFenced("a RedisTemplate with another serializer of keys", "pass its factory, and give the whole keys")
    }
    val factory = template.requiredConnectionFactory
    return ScriptSender { call -> checkNotNull(template.execute(RedisCallback { send(it, factory, call) }, true)) }
}

/** Uses the library below Spring, as only there can the resending of commands be turned off. */
private fun send(connection: RedisConnection, factory: RedisConnectionFactory, call: ScriptCall): List<*> {
    if (connection.isQueueing || connection.isPipelined) refuseFencedTransaction()
    val sender = senderOf(connection.nativeConnection)
    try {
        return sender.send(call)
    } catch (failed: RuntimeException) {
        throw factory.translateExceptionIfPossible(failed) ?: failed
    }
}
