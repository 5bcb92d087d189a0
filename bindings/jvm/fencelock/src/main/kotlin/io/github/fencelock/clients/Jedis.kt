package io.github.fencelock.clients

import java.io.InputStream
import java.util.function.Supplier

private const val JEDIS = "redis.clients.jedis"

/** Reads a pool or a `UnifiedJedis`. Most of their settings are only in private fields. */
internal fun jedisServer(redis: Any): RedisServer? = when {
    redis.isA("$JEDIS.UnifiedJedis") -> providersServer(redis.part("provider")) { prefixOf(redis) }
    redis.isA("$JEDIS.JedisSentinelPool") -> sentinelPoolsServer(redis)
    redis.isA("$JEDIS.util.Pool") -> poolsServer(redis) { null }
    redis.isA("$JEDIS.Jedis") -> refuse("one connection of Jedis, whose database may change", "pass its pool, or a URL")
    else -> null
}

private fun providersServer(provider: Any, prefix: () -> String?): RedisServer = when {
    provider.isA("$JEDIS.providers.PooledConnectionProvider") -> poolsServer(provider.get("getPool"), prefix)

    provider.isA("$JEDIS.providers.ClusterConnectionProvider") -> {
        val cache = provider.part<Any>("cache")
        val nodes = cache.part<Set<*>>("startNodes").filterNotNull()
        serverOf(nodes.map(::addressOf), cache.part("clientConfig"), null, prefix)
    }

    provider.isA("$JEDIS.providers.SentineledConnectionProvider") -> {
        val nodes = provider.part<Collection<*>>("sentinelListeners").filterNotNull().map { addressOf(it.part("node")) }
        val sentinels = Sentinels(provider.part("masterName"), loginOf(provider.part("sentinelClientConfig")))
        serverOf(nodes, provider.part("masterClientConfig"), sentinels, prefix)
    }

    else -> refuse("Jedis with a ${provider.javaClass.name}", "pass the URL of one server, Sentinels or a cluster")
}

private fun sentinelPoolsServer(pool: Any): RedisServer {
    val listeners = pool.part<Collection<*>>("masterListeners").filterNotNull()
    val master = listeners.firstOrNull()?.part<String>("masterName") ?: refuse("a client without an address")
    val sentinels = Sentinels(master, loginOf(pool.part("sentinelClientConfig")))
    val nodes = listeners.map { hostAndPort(it.part("host"), it.part("port")) }
    return serverOf(nodes, pool.get<Any>("getFactory").part("clientConfig"), sentinels) { null }
}

private fun poolsServer(pool: Any, prefix: () -> String?): RedisServer {
    val factory = pool.get<Any>("getFactory")
    val sockets = when {
        factory.hasField("jedisSocketFactory") -> factory.part<Any>("jedisSocketFactory")
        else -> factory.part<Any>("connectionBuilder").part<Any>("socketFactory")
    }
    if (sockets.javaClass.name != "$JEDIS.DefaultJedisSocketFactory") refuse("a client with its own socket factory")
    if (sockets.field("hostAndPortMapper") != null) refuseAddressMapper()
    val config = factory.part<Any>("clientConfig")
    // A socket factory that was given to the pool may have other settings than the pool.
    val sslOptions = if (sockets.hasField("sslOptions")) sockets.field("sslOptions") else null
    val tls = tlsOf(sockets.part("ssl"), sockets.field("sslSocketFactory"), sslOptions)
    val hosts = listOf(addressOf(sockets.get("getHostAndPort")))
    return RedisServer(hosts, config.get("getDatabase"), loginOf(config), tls, prefix = prefix)
}

private fun serverOf(hosts: List<String>, config: Any, sentinels: Sentinels?, prefix: () -> String?): RedisServer {
    if (config.call("getHostAndPortMapper") != null) refuseAddressMapper()
    val tls = tlsOf(config.get("isSsl"), config.call("getSslSocketFactory"), config.callIfThere("getSslOptions"))
    return RedisServer(hosts, config.get("getDatabase"), loginOf(config), tls, sentinels, prefix = prefix)
}

private fun loginOf(config: Any): Login {
    val provider = config.callIfThere("getCredentialsProvider") as Supplier<*>?
    val isFixed = provider == null || provider.javaClass.name == "$JEDIS.DefaultRedisCredentialsProvider"
    if (!isFixed || config.callIfThere("getAuthXManager") != null) refuseCallback()
    return Login(config.call("getUser") as String?, config.call("getPassword") as String?)
}

private fun tlsOf(isOn: Boolean, socketFactory: Any?, options: Any?): Tls? {
    if (options == null) return if (isOn) Tls(isOpaque = socketFactory != null) else null
    fun store(name: String) = options.field("${name}storeResource")?.let { resource ->
        val password = options.field("${name}storePassword") as CharArray?
        Store(options.field("${name}StoreType") as String?, password) { resource.get<InputStream>("get") }
    }
    val mode = options.part<Any>("sslVerifyMode").toString()
    return Tls(mode != "INSECURE", mode == "FULL", trust = store("trust"), keys = store("key"))
}

private fun prefixOf(jedis: Any): String? {
    val commands = jedis.part<Any>("commandObjects")
    val mapper = commands.takeIf { it.hasField("keyPreProcessor") }?.field("keyPreProcessor") ?: return null
    if (!mapper.isA("$JEDIS.util.PrefixedKeyArgumentPreProcessor")) refuseKeyMapper()
    return mapper.part<String>("prefixString")
}
