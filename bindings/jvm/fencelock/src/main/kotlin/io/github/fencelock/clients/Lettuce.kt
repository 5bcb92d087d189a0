package io.github.fencelock.clients

import java.net.URL

private const val LETTUCE = "io.lettuce.core"

/** Reads a `RedisURI`, a `RedisClient` or a `RedisClusterClient`. */
internal fun lettuceServer(redis: Any): RedisServer? {
    if (redis.isA("$LETTUCE.RedisURI")) return serverOf(listOf(redis), null)
    val uris = when {
        redis.isA("$LETTUCE.RedisClient") -> listOf(redis.requireField<Any>("redisURI"))

        redis.isA("$LETTUCE.cluster.RedisClusterClient") ->
            redis.requireField<Iterable<*>>("initialUris").filterNotNull()

        else -> return null
    }
    checkLettuceResources(redis.call("getResources"))
    return serverOf(uris, redis.call("getOptions"))
}

private fun serverOf(uris: List<Any>, clientOptions: Any?): RedisServer {
    val uri = uris.firstOrNull() ?: refuse("a client without an address")
    val sentinels = uri.get<List<*>>("getSentinels").filterNotNull()
    val nodes = sentinels.ifEmpty { uris }.filter { it.call("getHost") != null }
    return RedisServer(
        hosts = nodes.map(::addressOf),
        database = uri.get("getDatabase"),
        login = loginOf(uri),
        tls = if (uri.get("isSsl")) lettuceTls(uri, clientOptions) else null,
        sentinels = sentinels.firstOrNull()?.let { Sentinels(uri.get("getSentinelMasterId"), loginOf(it)) },
        socket = uri.call("getSocket") as String?,
    )
}

private fun loginOf(uri: Any): Login {
    // Since Lettuce 7.9, the second getter may return a new adapter each time, which would defeat `Fencelock.shared`.
    val provider = uri.callIfPresent("getCredentialsProviderAsync") ?: uri.call("getCredentialsProvider")
        ?: return Login(null, null)
    // Lettuce 7 keeps the password of a URI in a lambda of its own.
    val name = provider.javaClass.name
    if (name != "$LETTUCE.StaticCredentialsProvider" && !name.startsWith("$LETTUCE.RedisURI$")) {
        return Login(null, null, lettuceCredentials(provider))
    }
    val login = lettuceLogin(provider)
    return Login(login?.username, login?.password?.let(::String))
}

/** Rejects `ClientResources` with a custom resolver, which could map to other addresses. */
internal fun checkLettuceResources(resources: Any?) {
    val resolver = resources?.call("socketAddressResolver") ?: return
    if (resolver.javaClass.name != "$LETTUCE.resource.SocketAddressResolver") refuseAddressMapper()
}

/** Reads TLS from Lettuce's `ClientOptions` and from `settings`: a `RedisURI`, or Spring's equivalent. */
internal fun lettuceTls(settings: Any, clientOptions: Any?): Tls {
    if (settings.get("isStartTls")) refuse("a client that uses StartTLS", "pass a URL with a port for TLS")
    val mode =
        settings.callIfPresent("getVerifyMode")?.toString() ?: if (settings.get("isVerifyPeer")) "FULL" else "NONE"
    val ssl = clientOptions?.call("getSslOptions") ?: return Tls(mode != "NONE", mode == "FULL")
    val defaults = ssl.get<Any>("create")
    fun isSet(field: String) = ssl.field(field) !== defaults.field(field)
    fun store(name: String) = (ssl.call("get$name") as URL?)?.let {
        Store(ssl.field("keyStoreType") as String?, ssl.call("get${name}Password") as CharArray?, it::openStream)
    }
    val (trust, keys) = store("Truststore") to store("Keystore")
    val isOpaque = isSet("sslContextBuilderCustomizer") ||
        (isSet("trustmanager") && trust == null) || (isSet("keymanager") && keys == null)
    return Tls(mode != "NONE", mode == "FULL", isOpaque, trust, keys)
}
