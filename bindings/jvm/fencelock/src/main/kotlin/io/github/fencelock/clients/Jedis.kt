package io.github.fencelock.clients

import java.io.InputStream
import java.util.function.Supplier

private const val JEDIS = "redis.clients.jedis"

/** Reads a pool or a `UnifiedJedis`. Most of their settings are only in private fields. */
internal fun jedisServer(redis: Any): RedisServer? = when {
    redis.isA("$JEDIS.UnifiedJedis") -> serverOfProvider(redis.requireField("provider")) { prefixOf(redis) }
    redis.isA("$JEDIS.JedisSentinelPool") -> serverOfSentinelPool(redis)
    redis.isA("$JEDIS.util.Pool") -> serverOfPool(redis) { null }
    redis.isA("$JEDIS.Jedis") -> refuse("one connection of Jedis, whose database may change", "pass its pool, or a URL")
    else -> null
}

private fun serverOfProvider(provider: Any, prefix: () -> String?): RedisServer = when {
    provider.isA("$JEDIS.providers.PooledConnectionProvider") -> serverOfPool(provider.get("getPool"), prefix)

    provider.isA("$JEDIS.providers.ClusterConnectionProvider") -> {
        val cache = provider.requireField<Any>("cache")
        val nodes = cache.requireField<Set<*>>("startNodes").filterNotNull()
        serverOf(nodes.map(::addressOf), cache.requireField("clientConfig"), null, prefix)
    }

    provider.isA("$JEDIS.providers.SentineledConnectionProvider") -> {
        val listeners = provider.requireField<Collection<*>>("sentinelListeners").filterNotNull()
        val nodes = listeners.map { addressOf(it.requireField("node")) }
        val sentinels =
            Sentinels(provider.requireField("masterName"), loginOf(provider.requireField("sentinelClientConfig")))
        serverOf(nodes, provider.requireField("masterClientConfig"), sentinels, prefix)
    }

    else -> refuse("Jedis with a ${provider.javaClass.name}", "pass the URL of one server, Sentinels or a cluster")
}

private fun serverOfSentinelPool(pool: Any): RedisServer {
    val listeners = pool.requireField<Collection<*>>("masterListeners").filterNotNull()
    val master = listeners.firstOrNull()?.requireField<String>("masterName") ?: refuse("a client without an address")
    val sentinels = Sentinels(master, loginOf(pool.requireField("sentinelClientConfig")))
    val nodes = listeners.map { hostAndPort(it.requireField("host"), it.requireField("port")) }
    return serverOf(nodes, pool.get<Any>("getFactory").requireField("clientConfig"), sentinels) { null }
}

private fun serverOfPool(pool: Any, prefix: () -> String?): RedisServer {
    val factory = pool.get<Any>("getFactory")
    val sockets = when {
        factory.hasField("jedisSocketFactory") -> factory.requireField<Any>("jedisSocketFactory")
        else -> factory.requireField<Any>("connectionBuilder").requireField<Any>("socketFactory")
    }
    if (sockets.javaClass.name != "$JEDIS.DefaultJedisSocketFactory") refuse("a client with its own socket factory")
    if (sockets.field("hostAndPortMapper") != null) refuseAddressMapper()
    val config = factory.requireField<Any>("clientConfig")
    // A socket factory that was given to the pool may have other settings than the pool.
    val sslOptions = if (sockets.hasField("sslOptions")) sockets.field("sslOptions") else null
    val tls = tlsOf(sockets.requireField("ssl"), sockets.field("sslSocketFactory"), sslOptions)
    val hosts = listOf(addressOf(sockets.get("getHostAndPort")))
    return RedisServer(hosts, config.get("getDatabase"), loginOf(config), tls, prefix = prefix)
}

private fun serverOf(hosts: List<String>, config: Any, sentinels: Sentinels?, prefix: () -> String?): RedisServer {
    if (config.call("getHostAndPortMapper") != null) refuseAddressMapper()
    val tls = tlsOf(config.get("isSsl"), config.call("getSslSocketFactory"), config.callIfPresent("getSslOptions"))
    return RedisServer(hosts, config.get("getDatabase"), loginOf(config), tls, sentinels, prefix = prefix)
}

private fun loginOf(config: Any): Login {
    val tokens = config.callIfPresent("getAuthXManager")
    val provider = (tokens ?: config.callIfPresent("getCredentialsProvider")) as Supplier<*>?
    // Jedis keeps a plain password in this class, too.
    val isStored = provider == null || provider.javaClass.name == "$JEDIS.DefaultRedisCredentialsProvider"
    if (!isStored) return Login(null, null, jedisCredentials(provider))
    val password = config.call("getPassword") as String?
    val following = provider?.takeIf { password != null }?.let(::jedisCredentials)
    return Login(config.call("getUser") as String?, password, following, isStored = true)
}

private fun tlsOf(isOn: Boolean, socketFactory: Any?, options: Any?): Tls? {
    if (options == null) return if (isOn) Tls(isOpaque = socketFactory != null) else null
    fun store(name: String) = options.field("${name}storeResource")?.let { resource ->
        val password = options.field("${name}storePassword") as CharArray?
        Store(options.field("${name}StoreType") as String?, password) { resource.get<InputStream>("get") }
    }
    val mode = options.requireField<Any>("sslVerifyMode").toString()
    return Tls(mode != "INSECURE", mode == "FULL", trust = store("trust"), keys = store("key"))
}

/** Returns the object by which a `Jedis` or a `UnifiedJedis` changes keys; null if it has none. */
internal fun jedisKeyMapper(jedis: Any): Any? =
    jedis.requireField<Any>("commandObjects").takeIf { it.hasField("keyPreProcessor") }?.field("keyPreProcessor")

private fun prefixOf(jedis: Any): String? {
    val mapper = jedisKeyMapper(jedis) ?: return null
    if (!mapper.isA("$JEDIS.util.PrefixedKeyArgumentPreProcessor")) refuseKeyMapper()
    return mapper.requireField<String>("prefixString")
}
