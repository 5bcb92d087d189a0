package io.github.fencelock

import com.sun.jna.Pointer
import org.slf4j.LoggerFactory
import org.slf4j.helpers.NOPLogger
import java.lang.System.Logger.Level
import org.slf4j.event.Level as Slf4jLevel

private const val NAME = "io.github.fencelock"

/** The target of the log. */
private interface Log {
    fun isOn(level: Level): Boolean

    fun write(level: Level, line: String, fields: Map<String, Any>, cause: Throwable?)
}

/** The platform's logging has no place for fields. The line has them as text. */
private class PlatformLog : Log {
    private val logger = System.getLogger(NAME)

    override fun isOn(level: Level) = logger.isLoggable(level)

    override fun write(level: Level, line: String, fields: Map<String, Any>, cause: Throwable?) =
        if (cause == null) logger.log(level, line) else logger.log(level, line, cause)
}

/** SLF4J gets the fields as key-value pairs. The line has them too, as most layouts show no pairs. */
private class Slf4jLog : Log {
    private val logger = LoggerFactory.getLogger(NAME)
    val isSilent = logger is NOPLogger

    private fun of(level: Level) = if (level == Level.WARNING) Slf4jLevel.WARN else Slf4jLevel.valueOf(level.name)

    override fun isOn(level: Level) = logger.isEnabledForLevel(of(level))

    override fun write(level: Level, line: String, fields: Map<String, Any>, cause: Throwable?) {
        val entry = logger.atLevel(of(level)).setCause(cause)
        fields.forEach { (name, value) -> entry.addKeyValue(name, value) }
        entry.log(line)
    }
}

/** Returns SLF4J's logger if version 2 is there with a provider. Without a provider, SLF4J would print a complaint. */
private fun slf4j(): Log? {
    Log::class.java.classLoader.getResource("META-INF/services/org.slf4j.spi.SLF4JServiceProvider") ?: return null
    return try {
        // Version 1 lacks the function that this calls.
        Slf4jLog().apply { isOn(Level.ERROR) }.takeUnless { it.isSilent }
    } catch (_: LinkageError) {
        null
    }
}

private val log: Log = slf4j() ?: PlatformLog()

/** Writes to fencelock's log: the logger `io.github.fencelock` of SLF4J 2, or of the platform's logging. */
internal fun write(level: Level, line: String, fields: Map<String, Any> = emptyMap(), cause: Throwable? = null) =
    log.write(level, line, fields, cause)

/** The levels by the C library's numbers, 1 to 5. */
private val LEVELS = listOf(Level.ERROR, Level.WARNING, Level.INFO, Level.DEBUG, Level.TRACE)

/** The function that the library calls with a `fencelock_log_record`. This reference keeps it from being collected. */
private val writer = LogCallback { _, record ->
    val fields = (0 until record.getLong(32)).associate { field(record.getPointer(24).share(32 * it)) }
    write(LEVELS[record.getInt(0) - 1], record.getPointer(16).getString(0, "UTF-8"), fields)
}

/** Reads a `fencelock_field`. */
private fun field(field: Pointer): Pair<String, Any> {
    val text = field.getPointer(8).getByteArray(0, field.getLong(16).toInt()).decodeToString()
    return field.getPointer(0).getString(0, "UTF-8") to (field.getLong(24).takeIf { it >= 0 } ?: text)
}

/** Starts the native library's log, with the level that the logger has when the first client connects. */
internal val startLog: Unit by lazy {
    val most = LEVELS.indexOfLast(log::isOn) + 1
    val error = longArrayOf(0)
    ensure(Native.fencelock_set_log_records(most, writer, 0, error), error)
}
