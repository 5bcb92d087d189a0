package io.github.fencelock.clients

import org.redisson.api.RScript
import org.redisson.api.RedissonClient
import org.redisson.api.options.OptionalOptions
import org.redisson.client.RedisNoScriptException
import org.redisson.client.codec.ByteArrayCodec

/** Redisson 4 has renamed MULTI to LIST. */
private val LIST_REPLY = RScript.ReturnType.values().first { it.name == "MULTI" || it.name == "LIST" }

/** Returns the sender for a `RedissonClient`; null for any other object. */
internal fun redissonSender(redis: Any): ScriptSender? {
    if (redis !is RedissonClient) return null
    if (hasNameMapper(redis)) refuseFencedKeyMapper()
    // A retry could run the commands a second time.
    val scripts = redis.getScript(OptionalOptions.defaults().codec(ByteArrayCodec.INSTANCE).retryAttempts(0))
    return ScriptSender { call ->
        val (route, mode) = call.keys.first().decodeToString() to RScript.Mode.READ_WRITE
        val args = call.args.toTypedArray<Any>()
        try {
            scripts.evalSha<List<*>>(route, mode, FencedScript.sha1, LIST_REPLY, call.keys, *args)
        } catch (_: RedisNoScriptException) {
            scripts.eval<List<*>>(route, mode, FencedScript.source, LIST_REPLY, call.keys, *args)
        }
    }
}
