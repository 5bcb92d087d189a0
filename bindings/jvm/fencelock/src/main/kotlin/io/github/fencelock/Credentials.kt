package io.github.fencelock

import com.sun.jna.Callback
import com.sun.jna.CallbackThreadInitializer
import java.util.concurrent.Callable
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.atomic.AtomicLong

/** A login, as the function of [ClientOptions.credentials] returns it. [toString] hides the password. */
public class Credentials(
    /** The user; null or empty for the URL's. */
    public val user: String?,
    /** The password, or an access token. */
    public val password: String,
) {
    override fun toString(): String = "Credentials(${user.orEmpty()})"
}

/**
 * A function that returns credentials. Two are equal if they ask the same source with equal arguments, and may then
 * share a client.
 */
internal class CredentialsFunction(
    private val source: Any,
    private val arguments: List<String?> = emptyList(),
    private val read: Callable<Credentials>,
) {
    /** A native thread has no class loader of the application, which the function may need to find its services. */
    private val loader = Thread.currentThread().contextClassLoader

    /** Calls the function, and completes the C library's request with its result. */
    fun respond(request: Long) {
        try {
            Thread.currentThread().contextClassLoader = loader
            val login = read.call()
            val (user, password) = utf8(login.user.orEmpty(), "the user") to utf8(login.password, "the password")
            val (userSize, passwordSize) = user.size.toLong() to password.size.toLong()
            Native.fencelock_credentials_set(request, user, userSize, password, passwordSize, null)
        } catch (failure: Throwable) {
            // The failure's message is left out, as it may contain a password.
            val reason = "it threw ${failure.javaClass.name}".toByteArray()
            Native.fencelock_credentials_fail(request, reason, reason.size.toLong(), null)
        }
    }

    override fun equals(other: Any?): Boolean =
        other is CredentialsFunction && other.source === source && other.arguments == arguments

    override fun hashCode(): Int = System.identityHashCode(source)
}

internal fun interface CredentialsCallback : Callback {
    fun respond(id: Long, request: Long)
}

internal fun interface DestroyCallback : Callback {
    fun destroy(id: Long)
}

/** The functions that the C library may still call, by the numbers under which it knows them. */
internal object CredentialsFunctions {
    private val lastId = AtomicLong()
    private val functions = ConcurrentHashMap<Long, CredentialsFunction>()
    private val onRequest = CredentialsCallback { id, request -> functions[id]?.respond(request) }
    private val onDestroy = DestroyCallback { id -> functions.remove(id) }

    init {
        // As daemons, these threads let the program exit while a function hangs.
        val daemon = CallbackThreadInitializer(true, true, "fencelock-login")
        com.sun.jna.Native.setCallbackThreadInitializer(onRequest, daemon)
        com.sun.jna.Native.setCallbackThreadInitializer(onDestroy, daemon)
    }

    /** Returns new client options of the C library that have this function. The caller frees them. */
    fun newOptions(function: CredentialsFunction): Long {
        val (options, error) = LongArray(1) to LongArray(1)
        checkStatus(Native.fencelock_client_options_new(options, error), error)
        val id = lastId.incrementAndGet()
        functions[id] = function
        if (Native.fencelock_client_options_set_credentials(options[0], onRequest, id, onDestroy, error) != 0) {
            functions.remove(id)
            Native.fencelock_client_options_free(options[0])
            throw takeException(error)
        }
        return options[0]
    }
}
