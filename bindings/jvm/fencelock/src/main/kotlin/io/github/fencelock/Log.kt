package io.github.fencelock

import com.sun.jna.Pointer
import org.slf4j.LoggerFactory
import org.slf4j.helpers.NOPLogger
import java.lang.System.Logger.Level
import org.slf4j.event.Level as Slf4jLevel

private const val LOGGER_NAME = "io.github.fencelock"

/** The logging library that receives fencelock's log. */
private interface Log {
    fun isEnabled(level: Level): Boolean

    fun write(level: Level, line: String, fields: Map<String, Any>, cause: Throwable?)
}

/** Logs through `System.Logger`, which has no structured fields. The line already contains them as text. */
private class PlatformLog : Log {
    private val logger = System.getLogger(LOGGER_NAME)

    override fun isEnabled(level: Level) = logger.isLoggable(level)

    override fun write(level: Level, line: String, fields: Map<String, Any>, cause: Throwable?) =
        if (cause == null) logger.log(level, line) else logger.log(level, line, cause)
}

/** Logs through SLF4J, with the fields as key-value pairs. The line has them too, as most layouts show no pairs. */
private class Slf4jLog : Log {
    private val logger = LoggerFactory.getLogger(LOGGER_NAME)
    val isSilent = logger is NOPLogger

    private fun toSlf4j(level: Level) = if (level == Level.WARNING) Slf4jLevel.WARN else Slf4jLevel.valueOf(level.name)

    override fun isEnabled(level: Level) = logger.isEnabledForLevel(toSlf4j(level))

    override fun write(level: Level, line: String, fields: Map<String, Any>, cause: Throwable?) {
        val entry = logger.atLevel(toSlf4j(level)).setCause(cause)
        fields.forEach { (name, value) -> entry.addKeyValue(name, value) }
        entry.log(line)
    }
}

/** Returns a log for SLF4J 2 if it has a provider, or null. Without a provider, SLF4J itself would print a warning. */
private fun findSlf4jLog(): Log? {
    Log::class.java.classLoader.getResource("META-INF/services/org.slf4j.spi.SLF4JServiceProvider") ?: return null
    return try {
        // SLF4J 1 lacks the method that isEnabled calls, so this throws a LinkageError there.
        Slf4jLog().apply { isEnabled(Level.ERROR) }.takeUnless { it.isSilent }
    } catch (_: LinkageError) {
        null
    }
}

private val log: Log = findSlf4jLog() ?: PlatformLog()

/** Writes to fencelock's log: the logger `io.github.fencelock` of SLF4J 2, or of the platform's logging. */
internal fun writeLog(level: Level, line: String, fields: Map<String, Any> = emptyMap(), cause: Throwable? = null) =
    log.write(level, line, fields, cause)

/** The levels by the C library's numbers, 1 to 5. */
private val LEVELS = listOf(Level.ERROR, Level.WARNING, Level.INFO, Level.DEBUG, Level.TRACE)

/** The function that the library calls with a `fencelock_log_record`. This reference keeps it from being collected. */
private val logCallback = LogCallback { _, record ->
    val fields = (0 until record.getLong(32)).associate { readField(record.getPointer(24).share(32 * it)) }
    writeLog(LEVELS[record.getInt(0) - 1], record.getPointer(16).getString(0, "UTF-8"), fields)
}

/** Reads a `fencelock_field`. */
private fun readField(field: Pointer): Pair<String, Any> {
    val text = field.getPointer(8).getByteArray(0, field.getLong(16).toInt()).decodeToString()
    return field.getPointer(0).getString(0, "UTF-8") to (field.getLong(24).takeIf { it >= 0 } ?: text)
}

/** Starts the native library's log, with the level that the logger has when the first client connects. */
internal val startLog: Unit by lazy {
    val maxLevel = LEVELS.indexOfLast(log::isEnabled) + 1
    val error = longArrayOf(0)
    checkStatus(Native.fencelock_set_log_records(maxLevel, logCallback, 0, error), error)
}
