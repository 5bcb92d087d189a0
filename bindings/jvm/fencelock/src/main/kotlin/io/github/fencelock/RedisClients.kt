package io.github.fencelock

import io.github.fencelock.clients.RedisServer
import io.github.fencelock.clients.Stores
import io.github.fencelock.clients.isA
import io.github.fencelock.clients.jedisServer
import io.github.fencelock.clients.lettuceServer
import io.github.fencelock.clients.redissonServer
import io.github.fencelock.clients.springServer
import io.github.fencelock.clients.withoutProxies
import java.time.Duration
import java.util.concurrent.ConcurrentHashMap

/** A server's URL with the options and key stores for connecting to it. */
internal class Endpoint(val url: String, private val given: ClientOptions, private val stores: Stores = Stores()) {
    /** Equal for endpoints that may share a client. */
    val key: List<Any?> get() = listOf(url, given.settings, given.credentialsFunction, stores)

    /** Returns the options with the key stores' certificates. Loading a store takes tens of ms. */
    fun loadOptions(): ClientOptions = stores.addTo(given)
}

/**
 * Builds a URL and options from another library's Redis client. It uses reflection, so that fencelock depends on none
 * of these libraries, and works with versions whose classes have moved.
 */
internal fun endpointOf(redis: Any?, options: ClientOptions, isShared: Boolean = false): Endpoint {
    if (redis is String) return Endpoint(redis, options)
    val server = redis?.withoutProxies()?.let(::serverOf) ?: throw InvalidArgumentException(
        "fencelock can't connect by ${redis?.javaClass?.name}; pass a URL, a client of Lettuce, Jedis or Redisson, " +
            "or Spring's RedisConnectionFactory",
    )
    val completed = server.login.addTo(server.withPrefix(options), isShared)
    return Endpoint(server.url(options), completed, server.tls?.storesFor(options) ?: Stores())
}

private fun serverOf(redis: Any): RedisServer? = when {
    redis.isA("org.springframework.data.redis.") -> springServer(redis)
    redis.isA("io.lettuce.") -> lettuceServer(redis)
    redis.isA("redis.clients.jedis.") -> jedisServer(redis)
    redis.isA("org.redisson.") -> redissonServer(redis)
    else -> null
}

private val sharedClients = ConcurrentHashMap<List<Any?>, Client>()

/** Returns the process-wide client for this server, login and options. */
internal fun sharedClient(redis: Any?, options: ClientOptions): Client {
    if (redis is Client) return redis
    val endpoint = endpointOf(redis, options.lazy(), isShared = true)
    return sharedClients.computeIfAbsent(endpoint.key) {
        val loaded = endpoint.loadOptions()
        SharedClient(uninterruptibly { openClient(endpoint.url, loaded) }, ExpirySupport.of(endpoint.url))
    }
}

/** A client whose `close` does nothing, as other parts of the program share it. */
internal class SharedClient(handle: Long, expiries: ExpirySupport) : Client(handle, expiries) {
    override fun close(grace: Duration) {}
}
