package io.github.fencelock.clients

private const val SPRING = "org.springframework.data.redis"
private const val SENTINEL_PROVIDER = "createSentinelCredentialsProvider"

/** Reads a `RedisConnectionFactory` of Lettuce, Jedis or Redisson, or a `RedisTemplate` with string keys. */
internal fun springServer(redis: Any): RedisServer? = when {
    redis.isA("$SPRING.core.RedisTemplate") -> {
        if (redis.call("getKeySerializer")?.javaClass?.name != "$SPRING.serializer.StringRedisSerializer") {
            refuse("a RedisTemplate with another serializer of keys", "pass its factory, and the option prefix")
        }
        springServer(redis.get<Any>("getConnectionFactory").withoutProxies())
    }

    redis.isA("$SPRING.connection.lettuce.LettuceConnectionFactory") -> serverOf(redis, tlsOfLettuce(redis))

    redis.isA("$SPRING.connection.jedis.JedisConnectionFactory") -> serverOf(redis, tlsOfJedis(redis))

    redis.isA("org.redisson.spring.data.connection.RedissonConnectionFactory") ->
        redissonServer(redis.field("redisson") ?: redis.requireField<Any>("config"), withPrefix = false)

    else -> null
}

/** Returns the client inside Spring's proxies, such as those of tracing. A proxy whose target may change stays. */
internal fun Any.withoutProxies(): Any {
    if (!isA("org.springframework.aop.framework.Advised")) return this
    val source = get<Any>("getTargetSource")
    return if (source.get("isStatic")) source.call("getTarget")?.withoutProxies() ?: this else this
}

private fun tlsOfLettuce(factory: Any): Tls? {
    val client = factory.get<Any>("getClientConfiguration")
    checkLettuceResources(client.optional("getClientResources"))
    // Reject a proxy, which lacks these fields, and a static primary with replicas, whose getters report localhost.
    factory.requireField<Any>("standaloneConfig")
    if (factory.field("configuration")?.isA("$SPRING.connection.RedisStaticMasterReplicaConfiguration") == true) {
        refuse("a list of a primary and its replicas", "pass the URL of the primary, or of its Sentinels")
    }
    return if (client.get("isUseSsl")) lettuceTls(client, client.optional("getClientOptions")) else null
}

private fun tlsOfJedis(factory: Any): Tls? {
    val client = factory.get<Any>("getClientConfiguration")
    if (listOf("getCustomizer", "getClientCustomizer").any { client.optional(it) != null }) {
        refuse("a JedisConnectionFactory with a customizer, which may change the database")
    }
    return if (client.get("isUseSsl")) Tls(isOpaque = client.optional("getSslSocketFactory") != null) else null
}

private fun serverOf(factory: Any, tls: Tls?): RedisServer {
    val sentinel = factory.call("getSentinelConfiguration")
    val cluster = factory.call("getClusterConfiguration")
    val socket = factory.callIfPresent("getSocketConfiguration")
    val config = sentinel ?: cluster ?: socket ?: factory.get<Any>("getStandaloneConfiguration")
    val nodes = sentinel?.get<Set<*>>("getSentinels") ?: cluster?.get<Set<*>>("getClusterNodes")
    val hosts = nodes?.filterNotNull()?.map(::addressOf)
    return RedisServer(
        hosts = hosts ?: listOf(hostAndPort(factory.get("getHostName"), factory.get("getPort"))),
        database = if (cluster == null) factory.get("getDatabase") else 0,
        login = providedLogin(factory, config, hasSentinels = sentinel != null) ?: loginOf(config, "get"),
        tls = tls.takeIf { socket == null },
        sentinels = sentinel?.let { Sentinels(it.get<Any>("getMaster").get("getName"), loginOf(it, "getSentinel")) },
        socket = socket?.get<String>("getSocket"),
    )
}

/** Returns the login of Lettuce's `RedisCredentialsProviderFactory`; null if there is none. */
private fun providedLogin(factory: Any, config: Any, hasSentinels: Boolean): Login? {
    val client = factory.get<Any>("getClientConfiguration")
    val providers = client.optional("getRedisCredentialsProviderFactory") ?: return null
    // The default method returns the Sentinels' login from the configuration.
    val isOverridden = providers.javaClass.methods.any { it.name == SENTINEL_PROVIDER && !it.isDefault }
    if (hasSentinels && isOverridden) refuseSentinelProvider()
    // `loginOf` drops a user without a password. Keep it here, as a provider of tokens may read that user.
    val configured = Login(config.call("getUsername") as String?, loginOf(config, "get").password)
    return Login(null, null, springCredentials(providers, config, configured))
}

/** Reads a login. Spring sends no user without a password. */
private fun loginOf(config: Any, getter: String): Login {
    val password = config.get<Any>("${getter}Password").optional("toOptional") as CharArray? ?: return Login(null, null)
    return Login(config.call("${getter}Username") as String?, String(password))
}
