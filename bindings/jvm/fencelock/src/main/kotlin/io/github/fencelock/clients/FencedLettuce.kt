package io.github.fencelock.clients

import io.lettuce.core.AbstractRedisAsyncCommands
import io.lettuce.core.LettuceFutures
import io.lettuce.core.RedisConnectionException
import io.lettuce.core.RedisException
import io.lettuce.core.RedisNoScriptException
import io.lettuce.core.api.StatefulConnection
import io.lettuce.core.api.StatefulRedisConnection
import io.lettuce.core.codec.ByteArrayCodec
import io.lettuce.core.output.CommandOutput
import io.lettuce.core.protocol.AsyncCommand
import io.lettuce.core.protocol.Command
import io.lettuce.core.protocol.CommandArgs
import io.lettuce.core.protocol.CommandType
import io.netty.buffer.ByteBuf
import java.nio.ByteBuffer
import java.util.concurrent.TimeUnit.NANOSECONDS

private typealias BinaryConnection = StatefulConnection<ByteArray, ByteArray>

/** Returns the sender for a connection to a server or a cluster, or its `async()`; null for any other object. */
internal fun lettuceSender(redis: Any): ScriptSender? {
    val found = if (redis is AbstractRedisAsyncCommands<*, *>) redis.connection else redis
    if (found !is StatefulConnection<*, *>) return null

    // Each command brings its own codec, so the connection's types don't matter.
    @Suppress("UNCHECKED_CAST")
    val connection = found as BinaryConnection
    return ScriptSender { call ->
        if (connection is StatefulRedisConnection<*, *> && connection.isMulti) refuseFencedTransaction()
        try {
            execute(connection, CommandType.EVALSHA, FencedScript.sha1, call)
        } catch (_: RedisNoScriptException) {
            execute(connection, CommandType.EVAL, FencedScript.source, call)
        }
    }
}

private fun execute(connection: BinaryConnection, type: CommandType, script: String, call: ScriptCall): List<*> {
    val args = CommandArgs(ByteArrayCodec.INSTANCE).add(script.toByteArray()).add(call.keys.size.toLong())
    args.addKeys(call.keys).addValues(call.args)
    val reply = ReplyOutput()
    val command = AsyncCommand(SendOnceCommand(type, reply, args))
    connection.dispatch(command)
    try {
        val result = LettuceFutures.awaitOrCancel(command, connection.timeout.toNanos(), NANOSECONDS)
        if (!reply.isLost) return result
    } catch (failed: RedisException) {
        if (!reply.isLost) throw failed
    }
    throw RedisConnectionException("the connection broke before Redis replied; the fenced commands may have run")
}

/**
 * After a reconnect, Lettuce sends each command again that got no reply, although it may have run. This command sends a
 * PING the second time, as Lettuce already expects a reply when it calls [encode].
 */
private class SendOnceCommand(
    type: CommandType,
    private val reply: ReplyOutput,
    args: CommandArgs<ByteArray, ByteArray>,
) : Command<ByteArray, ByteArray, List<Any?>>(type, reply, args) {
    override fun encode(buffer: ByteBuf) {
        if (reply.isExpected) reply.isLost = true
        reply.isExpected = true
        if (reply.isLost) buffer.writeBytes("*1\r\n\$4\r\nPING\r\n".toByteArray()) else super.encode(buffer)
    }
}

/** Collects the nested lists of a script's reply. */
private class ReplyOutput : CommandOutput<ByteArray, ByteArray, List<Any?>>(ByteArrayCodec.INSTANCE, emptyList()) {
    /** Whether the script was sent, and has not been redirected since. */
    @Volatile
    var isExpected = false

    /** Whether the connection broke while the reply was expected. */
    @Volatile
    var isLost = false

    /** The lists that still lack elements, each with its full size. The last is the innermost. */
    private val unfinished = ArrayDeque<Pair<MutableList<Any?>, Int>>()

    override fun multi(count: Int) {
        val list = ArrayList<Any?>()
        if (unfinished.isEmpty()) output = list else append(list)
        if (count > 0) unfinished.addLast(list to count)
    }

    override fun set(integer: Long) = append(integer)

    override fun set(bytes: ByteBuffer?) = append(bytes?.let(ByteArrayCodec.INSTANCE::decodeValue))

    override fun setError(error: ByteBuffer?) {
        // Lettuce sends a command again after an error only for MOVED and ASK, when the script has not run.
        isExpected = false
        super.setError(error)
    }

    private fun append(element: Any?) {
        val (list, size) = unfinished.lastOrNull() ?: return
        list.add(element)
        if (list.size == size) unfinished.removeLast()
    }
}
