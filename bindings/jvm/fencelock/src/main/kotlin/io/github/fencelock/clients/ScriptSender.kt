package io.github.fencelock.clients

import io.github.fencelock.InvalidArgumentException
import io.github.fencelock.Native

/** The keys and the arguments of one call of the fenced script. */
internal class ScriptCall(val keys: List<ByteArray>, val args: List<ByteArray>)

/** Sends the fenced script by another library's client, and returns its reply. */
internal fun interface ScriptSender {
    fun send(call: ScriptCall): List<*>
}

internal object FencedScript {
    val source: String = Native.fencelock_fenced_source().getString(0, "UTF-8")
    val sha1: String = Native.fencelock_fenced_sha1().getString(0, "UTF-8")
}

/** Returns the sender for a client. Each library has a file of its own, which is loaded only for its clients. */
internal fun senderOf(redis: Any?): ScriptSender = when {
    redis == null -> null
    redis.isA("org.springframework.data.redis.") -> springSender(redis)
    redis.isA("io.lettuce.") -> lettuceSender(redis)
    redis.isA("redis.clients.jedis.") -> jedisSender(redis)
    redis.isA("org.redisson.") -> redissonSender(redis)
    else -> null
} ?: refuseFenced(
    redis?.javaClass?.simpleName ?: "null",
    "pass a client or pool of Jedis, a connection of Lettuce, a RedissonClient or a StringRedisTemplate",
)

internal fun refuseFenced(what: String, advice: String): Nothing =
    throw InvalidArgumentException("fenced commands can't be sent by $what; $advice")

internal fun refuseFencedKeyMapper(): Nothing =
    refuseFenced("a client that changes keys", "pass a client without a prefix or mapper, and give the whole keys")

internal fun refuseFencedTransaction(): Nothing =
    refuseFenced("a transaction or a pipeline", "give all its commands to one run, outside of it")
