package io.github.fencelock

import io.github.fencelock.clients.RedisServer
import io.github.fencelock.clients.isA
import io.github.fencelock.clients.jedisServer
import io.github.fencelock.clients.lettuceServer
import io.github.fencelock.clients.redissonServer
import io.github.fencelock.clients.springServer
import io.github.fencelock.generated.ClientSettings
import java.time.Duration
import java.util.concurrent.ConcurrentHashMap

/**
 * Makes a URL and options of another library's Redis client. It does so by reflection: fencelock then needs none of
 * these libraries, and works with versions whose classes have moved.
 */
internal fun targetOf(redis: Any?, options: ClientOptions): Pair<String, ClientOptions> {
    if (redis is String) return redis to options
    val server = redis?.let(::serverOf) ?: throw InvalidArgumentException(
        "fencelock can't connect by ${redis?.javaClass?.name}; pass a URL, a client of Lettuce, Jedis or Redisson, " +
            "or Spring's RedisConnectionFactory",
    )
    return server.url() to server.complete(options)
}

private fun serverOf(redis: Any): RedisServer? = when {
    redis.isA("org.springframework.data.redis.") -> springServer(redis)
    redis.isA("io.lettuce.") -> lettuceServer(redis)
    redis.isA("redis.clients.jedis.") -> jedisServer(redis)
    redis.isA("org.redisson.") -> redissonServer(redis)
    else -> null
}

private val sharedClients = ConcurrentHashMap<Pair<String, ClientSettings>, Client>()

/** Returns the process's one client for this server, login and options. */
internal fun sharedClient(redis: Any?, options: ClientOptions): Client {
    if (redis is Client) return redis
    val (url, completed) = targetOf(redis, options.lazy())
    return sharedClients.computeIfAbsent(url to completed.settings) {
        SharedClient(uninterruptibly { open(url, completed) }, namesZooKeeper(url))
    }
}

/** A client that no user may close, as others rely on it. */
private class SharedClient(handle: Long, isOnZooKeeper: Boolean) : Client(handle, isOnZooKeeper) {
    override fun close(grace: Duration) {}
}
