package io.github.fencelock.clients

import io.github.fencelock.ClientOptions
import io.github.fencelock.CredentialsFunction
import io.github.fencelock.utf8
import java.io.File
import java.io.IOException
import java.io.InputStream
import java.net.URLEncoder
import java.security.GeneralSecurityException
import java.security.KeyStore

/** A user and a password. An empty string counts as none. */
internal class Login(
    user: String?,
    password: String?,
    /** The client's provider of credentials, whose results replace the user and the password. */
    val provider: CredentialsFunction? = null,
    /** Whether the provider only stores this login, which the program may replace. */
    val isStored: Boolean = false,
) {
    val password = password?.ifEmpty { null }
    val user = user?.ifEmpty { null }

    /**
     * Adds the provider to options that have no function. A shared client goes by a stored login itself, as equal
     * logins must give the same client, and must not follow each other's changes.
     */
    fun addTo(options: ClientOptions, isShared: Boolean): ClientOptions {
        if (provider == null || options.credentialsFunction != null || (isShared && isStored)) return options
        return options.withCredentials(provider)
    }
}

internal fun refuseSentinelProvider(): Nothing =
    refuse("a client with a provider for the Sentinels' password", "pass a URL, and the option credentials")

internal fun refuseAddressMapper(): Nothing =
    refuse("a client that maps addresses", "pass a URL with the parameter announced")

internal fun refuseKeyMapper(): Nothing = refuse("a client that maps keys", "give the option prefix")

/** A key store or trust store that is not read yet, as options may replace it. */
internal class Store(private val type: String?, private val password: CharArray?, private val open: () -> InputStream) {
    fun read(): StoreFile = readingStore { StoreFile(type, password, open().use(InputStream::readAllBytes)) }
}

/** The bytes of a key store. Comparing them takes microseconds, whereas [load] derives a key from the password. */
internal class StoreFile(private val type: String?, val password: CharArray?, private val bytes: ByteArray) {
    fun load(): KeyStore = readingStore {
        val store = KeyStore.getInstance(type ?: KeyStore.getDefaultType())
        store.apply { load(bytes.inputStream(), password?.takeIf(CharArray::isNotEmpty)) }
    }

    override fun equals(other: Any?): Boolean = other is StoreFile &&
        type == other.type &&
        password.contentEquals(other.password) &&
        bytes.contentEquals(other.bytes)

    override fun hashCode(): Int = bytes.size
}

private fun <T> readingStore(read: () -> T): T = try {
    read()
} catch (failed: IOException) {
    refuseStore(failed)
} catch (failed: GeneralSecurityException) {
    refuseStore(failed)
}

private fun refuseStore(cause: Exception): Nothing =
    refuse("a client whose key store can't be read (${cause.message})", "give the options tlsCa and tlsCert")

/** The key stores of another library's client, as far as fencelock's options don't override them. */
internal data class Stores(private val trust: StoreFile? = null, private val keys: StoreFile? = null) {
    fun addTo(options: ClientOptions): ClientOptions {
        val trusting = trust?.let { options.tlsTrustStore(it.load()) } ?: options
        return keys?.let { trusting.tlsKeyStore(it.load(), it.password) } ?: trusting
    }
}

/** Returns a store that a system property names, which Java's clients use by default. */
private fun jvmDefaultStore(property: String): Store? {
    val path = System.getProperty(property)?.takeIf { it.isNotEmpty() && it != "NONE" } ?: return null
    val password = System.getProperty("${property}Password")?.toCharArray()
    return Store(System.getProperty("${property}Type"), password) { File(path).inputStream() }
}

/** Returns the CAs that Java's clients trust by default; null if they are in no file, as with `Windows-ROOT`. */
private fun jvmTrustStore(): Store? {
    val property = "javax.net.ssl.trustStore"
    if (System.getProperty(property) != null || System.getProperty("${property}Type") != null) {
        return jvmDefaultStore(property)
    }
    val folder = File(System.getProperty("java.home"), "lib/security")
    val file = listOf("jssecacerts", "cacerts").map(folder::resolve).firstOrNull(File::canRead) ?: return null
    return Store(null, System.getProperty("${property}Password")?.toCharArray(), file::inputStream)
}

/** How a client uses TLS. */
internal class Tls(
    val checksCertificate: Boolean = true,
    val checksName: Boolean = true,
    /** Whether the client's certificates are inside an object that can't be read, such as a socket factory. */
    val isOpaque: Boolean = false,
    val trust: Store? = null,
    val keys: Store? = null,
) {
    /** Reads the client's stores for the certificates that the options lack. */
    fun storesFor(options: ClientOptions): Stores {
        val given = options.settings
        if (!given.dangerAcceptInvalidCerts) {
            if (!checksCertificate) {
                refuse("a client that accepts any certificate", "let it check, or give dangerAcceptInvalidCerts")
            }
            if (isOpaque && !options.hasCa && !options.hasCert) {
                refuse("a client with a ready TLS context", "give its certificates as the options tlsCa and tlsCert")
            }
        }
        val needsTrust = !options.hasCa && !given.dangerAcceptInvalidCerts
        return Stores(
            trust = if (needsTrust) (trust ?: jvmTrustStore())?.read() else null,
            keys = if (!options.hasCert) (keys ?: jvmDefaultStore("javax.net.ssl.keyStore"))?.read() else null,
        )
    }
}

/** The Sentinels' name for the primary, and their own login. */
internal class Sentinels(val master: String, val login: Login) {
    init {
        if (login.provider != null && !login.isStored) refuseSentinelProvider()
    }
}

/** The connection settings that were read from another library's client. */
internal class RedisServer(
    /** The servers, the Sentinels or the nodes of a cluster, each as [hostAndPort] writes it. */
    val hosts: List<String>,
    val database: Int,
    val login: Login,
    val tls: Tls?,
    val sentinels: Sentinels? = null,
    /** The path of a Unix socket, which replaces the hosts. */
    val socket: String? = null,
    /** Returns the client's key prefix. It may throw, so it is only called if the option `prefix` is not set. */
    val prefix: () -> String? = { null },
) {
    fun url(options: ClientOptions): String {
        val hasPassword = login.password != null || login.provider != null || sentinels?.login?.password != null
        val parameters = listOfNotNull(
            // With RESP3, the Java clients log in by HELLO, which succeeds even if the server has no password. This
            // parameter makes fencelock accept such a server, too.
            "_optional_password".takeIf { hasPassword },
            // Skip the check of the host name as the Redis client does, unless the program has given fencelock a
            // `tlsServerName` to check.
            "tls_check_hostname=false".takeIf { tls?.checksName == false && options.settings.tlsServerName == null },
        )
        return parameters.fold(address()) { url, parameter -> url + (if ('?' in url) "&" else "?") + parameter }
    }

    private fun address(): String {
        val hasLogin = login.user != null || login.password != null
        val before =
            if (hasLogin) "${percentEncode(login.user.orEmpty())}:${percentEncode(login.password.orEmpty())}@" else ""
        if (socket != null) {
            val path = File(socket).absolutePath.split("/").joinToString("/", transform = ::percentEncode)
            return "redis+unix://$before$path?db=$database"
        }
        if (hosts.isEmpty()) refuse("a client without an address")
        // The hosts are sorted because some libraries keep them in sets, and shared clients are looked up by URL.
        val base = "${if (tls == null) "redis" else "rediss"}://$before${hosts.sorted().joinToString(",")}/$database"
        if (sentinels == null) return base
        val parameters = listOf(
            "master" to sentinels.master,
            "sentinel_username" to sentinels.login.user.takeIf { sentinels.login.password != null },
            "sentinel_password" to sentinels.login.password,
        )
        val pairs = parameters.mapNotNull { (name, value) -> value?.let { "$name=${percentEncode(it)}" } }
        return pairs.joinToString("&", prefix = "$base?")
    }

    /** Adds the client's prefix to options that have none. */
    fun withPrefix(options: ClientOptions): ClientOptions =
        if (options.settings.prefix == null) prefix()?.let(options::prefix) ?: options else options
}

internal fun hostAndPort(host: String, port: Int): String =
    if (':' in host && !host.startsWith("[")) "[$host]:$port" else "$host:$port"

/** Reads an object with `getHost` and `getPort`, which all these libraries have. */
internal fun addressOf(node: Any): String = hostAndPort(node.get("getHost"), node.get("getPort"))

private fun percentEncode(text: String): String {
    utf8(text, "a setting of the client")
    return URLEncoder.encode(text, Charsets.UTF_8).replace("+", "%20")
}
