package io.github.fencelock

import io.github.fencelock.clients.ScriptCall
import java.math.BigDecimal
import java.nio.ByteBuffer
import java.nio.ByteOrder

/** Encodes commands for `fencelock_fenced_call_packed`, whose header describes the format. */
internal fun packCommands(commands: Array<out List<*>>): ByteArray {
    val encoded = commands.map { words -> words.map(::encodeWord) }
    val size = encoded.sumOf { words -> Int.SIZE_BYTES + words.sumOf { Int.SIZE_BYTES + it.size } }
    val packed = ByteBuffer.allocate(size).order(ByteOrder.LITTLE_ENDIAN)
    for (words in encoded) {
        packed.putInt(words.size)
        words.forEach { packed.putInt(it.size).put(it) }
    }
    return packed.array()
}

/** Decodes the result of `fencelock_fenced_call_packed`. */
internal fun unpackCall(call: ByteArray): ScriptCall {
    val packed = ByteBuffer.wrap(call).order(ByteOrder.LITTLE_ENDIAN)
    val (keyCount, argCount) = packed.getInt() to packed.getInt()
    fun readWords(count: Int) = List(count) { ByteArray(packed.getInt()).also { packed.get(it) } }
    return ScriptCall(readWords(keyCount), readWords(argCount))
}

private fun encodeWord(word: Any?): ByteArray = when (word) {
    is ByteArray -> word
    is CharSequence -> utf8(word.toString(), "a word of a command")
    is BigDecimal -> word.toPlainString().toByteArray()
    is Number -> word.toString().toByteArray()
    else -> refuseWord(word)
}

private fun refuseWord(word: Any?): Nothing =
    throw InvalidArgumentException("a word of a command is ${word?.javaClass?.name}; give strings, byte[] or numbers")
