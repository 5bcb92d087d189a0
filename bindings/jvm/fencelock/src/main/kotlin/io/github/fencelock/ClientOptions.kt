package io.github.fencelock

import io.github.fencelock.generated.ClientSettings
import kotlinx.coroutines.runBlocking
import java.nio.file.Path
import java.security.KeyStore
import java.time.Duration
import java.util.concurrent.Callable

/**
 * Options of a client.
 *
 * Each function returns new options: `ClientOptions().prefix("billing:").connectTimeout(Duration.ofSeconds(2))`.
 */
public class ClientOptions private constructor(
    internal val settings: ClientSettings,
    internal val credentialsFunction: CredentialsFunction?,
) {
    public constructor() : this(ClientSettings(), null)

    private inline fun with(change: ClientSettings.() -> ClientSettings) =
        ClientOptions(settings.change(), credentialsFunction)

    internal val hasCa: Boolean get() = settings.tlsCa != null || settings.tlsCaFile != null

    internal val hasCert: Boolean get() = settings.tlsCert != null || settings.tlsCertFile != null

    internal fun withCredentials(function: CredentialsFunction) = ClientOptions(settings, function)

    /** Prepended to every lock's name. Clients with different prefixes don't exclude each other. Default none. */
    public fun prefix(prefix: String): ClientOptions = with { copy(prefix = prefix) }

    /** How long connecting may take. Default 5 s. */
    public fun connectTimeout(limit: Duration): ClientOptions = with { copy(connectTimeout = wholeMillis(limit)) }

    /** How long the server may take to respond to a request. Default 5 s. */
    public fun responseTimeout(limit: Duration): ClientOptions = with { copy(responseTimeout = wholeMillis(limit)) }

    /**
     * How long Redis grants no lock after a restart or a fail-over, so that holders can restore their leases: 1 s to
     * 1 h, or zero for no pause. No TTL may be longer. Connecting throws an [InvalidArgumentException] for any other
     * value, if the URL's `recovery_pause` differs, and for a pause on another store. Default: about 1 s, which limits
     * no TTL.
     */
    public fun recoveryPause(pause: Duration): ClientOptions = with {
        // Zero turns the pause off, so a negative or very short time must not be rounded to zero.
        copy(recoveryPause = if (pause.isNegative) -1 else wholeMillis(pause).coerceAtLeast(if (pause.isZero) 0 else 1))
    }

    /**
     * Takes locks on a Redis that reports that it can't keep them, such as one with the eviction policy `allkeys-lru`.
     * Two clients can then hold one lock. By default, `connect` and each acquire throw an [UnsupportedException].
     */
    public fun dangerAcceptUnsafeServer(): ClientOptions = with { copy(dangerAcceptUnsafeServer = true) }

    /** Connects at the first use of a lock. URL and options are checked at once. */
    public fun lazy(): ClientOptions = with { copy(lazy = true) }

    /**
     * A function that returns the user and the password for Redis or PostgreSQL, in place of the URL's. Use it for
     * passwords that rotate, and for tokens of IAM, Entra or Vault. On Kubernetes, the password is the bearer token.
     *
     * It is called before new connections are opened, on a thread of its own, and may block. Let it cache a token for
     * as long as that is valid. If it throws, or takes more than 500 ms, its last result is used. Without one, calls
     * throw an [UnavailableException] that names only the exception's class, as a message may contain a password.
     */
    public fun credentials(function: Callable<Credentials>): ClientOptions =
        withCredentials(CredentialsFunction(function, read = function))

    /** As the other `credentials`, with a function that may suspend. */
    @JvmSynthetic
    public fun credentials(function: suspend () -> Credentials): ClientOptions =
        withCredentials(CredentialsFunction(function) { runBlocking { function() } })

    /**
     * The CA certificates to trust instead of the system's, as PEM text. TLS options need a `rediss://`,
     * `postgres://`, `kubernetes://` or `zookeeper+tls://` URL.
     */
    public fun tlsCa(pem: String): ClientOptions = with { copy(tlsCa = pem, tlsCaFile = null) }

    /** The CA certificates to trust, as [tlsCa], from a PEM file. */
    public fun tlsCaFile(file: Path): ClientOptions = with { copy(tlsCa = null, tlsCaFile = localPath(file)) }

    /** The client certificate with its chain, and its private key, both as PEM text. */
    public fun tlsCert(cert: String, key: String): ClientOptions =
        with { copy(tlsCert = cert, tlsKey = key, tlsCertFile = null, tlsKeyFile = null) }

    /** The client certificate, as [tlsCert], from PEM files. Each new connection reads them, so they may be renewed. */
    public fun tlsCertFiles(cert: Path, key: Path): ClientOptions =
        with { copy(tlsCert = null, tlsKey = null, tlsCertFile = localPath(cert), tlsKeyFile = localPath(key)) }

    /** The CA certificates to trust, as [tlsCa], from a loaded trust store. */
    public fun tlsTrustStore(store: KeyStore): ClientOptions = tlsCa(trustedPem(store))

    /**
     * The client certificate, as [tlsCert], from a loaded key store.
     *
     * @param password The password of the key; null for none.
     * @param alias The key's name. Default: the store's only key.
     */
    @JvmOverloads
    public fun tlsKeyStore(store: KeyStore, password: CharArray?, alias: String? = null): ClientOptions =
        keyPems(store, password, alias).let { (cert, key) -> tlsCert(cert, key) }

    /** The name that the server's certificate must be for. Default: the URL's host. */
    public fun tlsServerName(name: String): ClientOptions = with { copy(tlsServerName = name) }

    /** The oldest TLS version to accept: "1.2" or "1.3". Default "1.2". */
    public fun tlsMinVersion(version: String): ClientOptions = with { copy(tlsMinVersion = version) }

    /**
     * Accepts any certificate. An attacker on the network can then read the password and grant locks, so use it only
     * for experiments.
     */
    public fun dangerAcceptInvalidCerts(): ClientOptions = with { copy(dangerAcceptInvalidCerts = true) }
}
