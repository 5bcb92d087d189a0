package io.github.fencelock.clients

import redis.clients.jedis.CommandObject
import redis.clients.jedis.CommandObjects
import redis.clients.jedis.Connection
import redis.clients.jedis.Jedis
import redis.clients.jedis.UnifiedJedis
import redis.clients.jedis.exceptions.JedisConnectionException
import redis.clients.jedis.exceptions.JedisNoScriptException
import redis.clients.jedis.executors.ClusterCommandExecutor
import redis.clients.jedis.executors.CommandExecutor
import redis.clients.jedis.executors.DefaultCommandExecutor
import redis.clients.jedis.executors.RetryableCommandExecutor
import redis.clients.jedis.util.Pool
import java.time.Duration

/** Returns the sender for a `UnifiedJedis`, a `Jedis` or a pool of those; null for any other object. */
internal fun jedisSender(redis: Any): ScriptSender? = when {
    redis is UnifiedJedis -> unifiedSender(redis)
    redis is Jedis -> connectionSender(redis)
    redis is Pool<*> && !redis.isA("redis.clients.jedis.ConnectionPool") -> poolSender(redis)
    redis.isA("redis.clients.jedis.PipeliningBase") -> refuseFencedTransaction()
    else -> null
}

private fun poolSender(pool: Pool<*>) =
    ScriptSender { call -> (pool.getResource() as Jedis).use { connectionSender(it).send(call) } }

private fun connectionSender(jedis: Jedis): ScriptSender {
    if (jedisKeyMapper(jedis) != null) refuseFencedKeyMapper()
    return ScriptSender { call ->
        try {
            jedis.evalsha(FencedScript.sha1.toByteArray(), call.keys, call.args)
        } catch (_: JedisNoScriptException) {
            jedis.eval(FencedScript.source.toByteArray(), call.keys, call.args)
        } as List<*>
    }
}

private fun unifiedSender(jedis: UnifiedJedis): ScriptSender {
    if (jedisKeyMapper(jedis) != null) refuseFencedKeyMapper()
    val commands = jedis.requireField<CommandObjects>("commandObjects")
    val executor = withoutResending(jedis.requireField("executor"))
    return ScriptSender { call ->
        try {
            try {
                executor.executeCommand(commands.evalsha(FencedScript.sha1.toByteArray(), call.keys, call.args))
            } catch (_: JedisNoScriptException) {
                executor.executeCommand(commands.eval(FencedScript.source.toByteArray(), call.keys, call.args))
            } as List<*>
        } catch (lost: LostReply) {
            throw lost.failure
        }
    }
}

/** Returns an executor on the same connections that never repeats a command, as it may have run. Don't close it. */
private fun withoutResending(executor: CommandExecutor): CommandExecutor = when (executor) {
    is ClusterCommandExecutor -> SendOnceExecutor(executor)
    is RetryableCommandExecutor -> DefaultCommandExecutor(executor.requireField("provider"))
    else -> executor
}

/** Hides a broken connection from the loop that would send the command again. */
private class LostReply(val failure: JedisConnectionException) : RuntimeException(failure)

/** Follows redirects and retries connecting as the client's own executor does, but repeats no command. */
@Suppress("DEPRECATION") // Jedis 6 has no other constructor.
private class SendOnceExecutor(own: ClusterCommandExecutor) :
    ClusterCommandExecutor(
        own.provider,
        own.requireField<Int>("maxAttempts"),
        own.requireField<Duration>("maxTotalRetriesDuration"),
    ) {
    override fun <T> execute(connection: Connection, command: CommandObject<T>): T = try {
        connection.executeCommand(command)
    } catch (broken: JedisConnectionException) {
        throw LostReply(broken)
    }
}
