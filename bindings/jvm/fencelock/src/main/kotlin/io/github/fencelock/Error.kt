package io.github.fencelock

import io.github.fencelock.generated.CallFailed
import io.github.fencelock.generated.ErrorDetails
import io.github.fencelock.generated.takeError
import java.nio.charset.CharacterCodingException

/**
 * The base of every exception of fencelock. The message says what happened, to which lock, and what to do. A test can
 * construct each subclass from a message.
 */
public sealed class FencelockException(
    message: String,
    /** The numeric code of this kind of error, which is the same in every language. */
    public val code: Int,
) : RuntimeException(message) {
    /** The lock's name; null for an error without a lock. */
    public var lock: String? = null
        internal set

    /** Whether the same call may succeed later. */
    public var isRetryable: Boolean = false
        internal set

    /** Whether the server may have executed the command although no response arrived. */
    public var isAmbiguous: Boolean = false
        internal set
}

/** The timeout expired while another client still held the lock. */
public class AcquireTimeoutException(message: String) : FencelockException(message, 1) {
    /**
     * The lock's holder at the timeout; the first holder if there were several. Null if the lock had just become free,
     * or the server did not name the holder within 200 ms. Java's serialization keeps only the message's label.
     */
    @Transient
    public var holder: Holder? = null
        internal set
}

/** The caller holds this lock already, and would wait for itself. */
public class WouldDeadlockException(message: String) : FencelockException(message, 2)

/** There is nothing to release, as the lease was released before. */
public class NotHeldException(message: String) : FencelockException(message, 3)

/** The lease ended while it was in use. */
public class LockLostException @JvmOverloads constructor(
    message: String,
    /** Why the lease was lost. */
    public val reason: LossReason = LossReason.EXPIRED,
) : FencelockException(message, 4)

/** The server can't be reached, or can't serve at the moment. */
public class UnavailableException(message: String) : FencelockException(message, 5) {
    /** Whether Redis has refused the call because it is at its `maxmemory`. */
    @get:JvmSynthetic
    @set:JvmSynthetic
    internal var isServerFull: Boolean = false
}

/** Returns a copy that begins with another library's `text` if the server is full, and otherwise this exception. */
@InternalFencelockApi
@JvmSynthetic
public fun UnavailableException.withFullServerText(text: String): UnavailableException {
    if (!isServerFull) return this
    return UnavailableException("$text $message").also {
        it.lock = lock
        it.isRetryable = isRetryable
        it.isAmbiguous = isAmbiguous
    }
}

/** The server refused the password, the user or a command. */
public class DeniedException(message: String) : FencelockException(message, 6)

/** The caller cancelled the wait. An interrupt throws an [InterruptedException] instead. */
public class AcquireCancelledException(message: String) : FencelockException(message, 7)

/** The client was closed. */
public class ClosedException(message: String) : FencelockException(message, 8)

/** An argument, an option or the URL is wrong, or conflicts with what the server has. */
public class InvalidArgumentException(message: String) : FencelockException(message, 9)

/** This server, or this machine, lacks the requested feature. */
public class UnsupportedException(message: String) : FencelockException(message, 10)

/** The server responded with an error. */
public class BackendException(message: String) : FencelockException(message, 11) {
    /** The replies of all commands, with the text of each failure; empty unless a command of [Fenced] has failed. */
    public var replies: List<Any?> = emptyList()
        internal set
}

/** A bug in fencelock. */
public class InternalException(message: String) : FencelockException(message, 12)

/** Why a lease was lost. */
public enum class LossReason {
    /** The lease ended before it could be renewed. */
    EXPIRED,

    /** The server no longer has the lease, after `forceRelease`, a deleted key or a loss of data. */
    REFUSED,

    /** The lease was held for `maxHold`. */
    MAX_HOLD,

    /** The client was closed. */
    CLOSED,

    /** The process forked. The lease stays with the parent. */
    FORKED,

    /** The session with ZooKeeper ended. */
    SESSION,

    /** Another server took over, and does not know of the lease. */
    FAILED_OVER,
    ;

    internal companion object {
        /** Returns the reason with this number; null for 0, which means none. */
        fun of(number: Int): LossReason? = entries.getOrNull(number - 1)
    }
}

internal fun ErrorDetails.toException(): FencelockException {
    val make = EXCEPTION_CONSTRUCTORS.getOrNull(code - 1) ?: ::InternalException
    val message = inKotlinsSpelling(reason)
    val exception = LossReason.of(loss)?.let { LockLostException(message, it) } ?: make(message)
    exception.lock = lock
    exception.isRetryable = retryable
    exception.isAmbiguous = ambiguous
    if (exception is AcquireTimeoutException) exception.holder = holder?.let(::Holder)
    if (exception is UnavailableException) exception.isServerFull = serverFull
    return exception
}

/** Renames the option in the core's advice about transactions. */
internal fun inKotlinsSpelling(text: String): String = text.replace("turn until_commit off", "turn untilCommit off")

/** The constructors of the exceptions, in the order of their codes, which start at 1. */
private val EXCEPTION_CONSTRUCTORS: List<(String) -> FencelockException> = listOf(
    ::AcquireTimeoutException, ::WouldDeadlockException, ::NotHeldException,
    { LockLostException(it) },
    ::UnavailableException, ::DeniedException, ::AcquireCancelledException, ::ClosedException,
    ::InvalidArgumentException, ::UnsupportedException, ::BackendException, ::InternalException,
)

internal fun <E : FencelockException> E.forLock(name: String): E = apply { lock = name }

/** Converts the error that a C function has written to `error`, and frees that error. */
internal fun takeException(error: LongArray): FencelockException = takeError(error[0]).toException()

/** Throws the error that a C function has written, unless its status is 0. */
internal fun checkStatus(status: Int, error: LongArray) {
    if (status != 0) throw takeException(error)
}

/** Makes a call through uniffi, and converts its exceptions. */
internal inline fun <T> callUniffi(call: () -> T): T = try {
    call()
} catch (failed: CallFailed.Failed) {
    throw failed.details.toException()
} catch (_: CharacterCodingException) {
    throw loneSurrogateError("a text")
}

/** As [callUniffi], for a call that suspends. */
internal suspend inline fun <T> awaitUniffi(call: () -> T): T = tracingCallers { callUniffi(call) }

/** Encodes a string for the C library. It rejects a lone surrogate, whose replacement would name another lock. */
internal fun utf8(text: String, what: String): ByteArray = try {
    text.encodeToByteArray(throwOnInvalidSequence = true)
} catch (_: CharacterCodingException) {
    throw loneSurrogateError(what)
}

/** Escapes the control characters of a lock's name, so that the name can't forge a line of a log. */
internal fun printable(name: String): String = UNPRINTABLE.replace(name) {
    when (it.value) {
        "\n" -> "\\n"
        "\r" -> "\\r"
        "\t" -> "\\t"
        else -> "\\u{${it.value.codePointAt(0).toString(16)}}"
    }
}

private val UNPRINTABLE = Regex("""[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]""")

internal fun loneSurrogateError(what: String): FencelockException =
    InvalidArgumentException("$what has a lone surrogate; give a text that UTF-8 can write")
