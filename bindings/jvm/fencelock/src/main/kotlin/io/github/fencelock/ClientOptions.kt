package io.github.fencelock

import io.github.fencelock.generated.ClientSettings
import java.security.KeyStore
import java.time.Duration

/**
 * Options of a client.
 *
 * Each function returns new options: `ClientOptions().prefix("billing:").connectTimeout(Duration.ofSeconds(2))`.
 */
public class ClientOptions private constructor(internal val settings: ClientSettings) {
    public constructor() : this(ClientSettings())

    private inline fun with(change: ClientSettings.() -> ClientSettings) = ClientOptions(settings.change())

    /** Prepended to every lock's name. Clients with different prefixes don't exclude each other. Default none. */
    public fun prefix(prefix: String): ClientOptions = with { copy(prefix = prefix) }

    /** How long connecting may take. Default 5 s. */
    public fun connectTimeout(limit: Duration): ClientOptions = with { copy(connectTimeout = wholeMillis(limit)) }

    /** How long the server may take to respond to a request. Default 5 s. */
    public fun responseTimeout(limit: Duration): ClientOptions = with { copy(responseTimeout = wholeMillis(limit)) }

    /** Connects at the first use of a lock. URL and options are checked at once. */
    public fun lazy(): ClientOptions = with { copy(lazy = true) }

    /**
     * The CA certificates to trust instead of the system's, as PEM text. TLS options need a `rediss://`,
     * `postgres://` or `zookeeper+tls://` URL.
     */
    public fun tlsCa(pem: String): ClientOptions = with { copy(tlsCa = pem) }

    /** The client certificate with its chain, and its private key, both as PEM text. */
    public fun tlsCert(cert: String, key: String): ClientOptions = with { copy(tlsCert = cert, tlsKey = key) }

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
