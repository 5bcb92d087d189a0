package io.github.fencelock.clients

import java.net.URL
import java.net.URLDecoder

private val CLIENT_CLASS_NAMES = listOf("RedissonClient", "RedissonReactiveClient", "RedissonRxClient")
private val TOPOLOGY_GETTERS =
    listOf("SingleServer", "MasterSlaveServers", "SentinelServers", "ClusterServers", "ReplicatedServers")
        .map { "get${it}Config" }
private val ADDRESS = Regex("(?:redis|valkey)(?<kind>s|\\+uds)?://(?:(?<login>[^/]*)@)?(?<place>.+)")

/** Reads a `RedissonClient` or a `Config`. `withPrefix` is false for Spring's connections, which ignore the prefix. */
internal fun redissonServer(redis: Any, withPrefix: Boolean = true): RedisServer? {
    val config = when {
        redis.isA("org.redisson.config.Config") -> redis
        CLIENT_CLASS_NAMES.any { redis.isA("org.redisson.api.$it") } -> redis.get<Any>("getConfig")
        else -> return null
    }
    val (mode, addresses) = topologyOf(config)
    val settings = Settings(config, mode)
    if (!settings.hasDefault("getNatMapper")) refuseAddressMapper()
    val parts = addresses.map { ADDRESS.matchEntire(it.toString())?.groups ?: refuse("an unknown kind of address") }
    val first = parts.firstOrNull() ?: refuse("a client without an address")
    val places = parts.map { it["place"]?.value.orEmpty() }
    // A slash in a password makes the rest of it parse as part of the address, which error messages would show.
    if (places.any { '@' in it }) refuse("an address with a slash in its login", "write the slash as %2F")
    val hasPrefix = withPrefix && !settings.hasDefault("getNameMapper")
    places.forEach { checkHasNoOwnParameters(it, "Redisson's address", hasPrefix, "call Fencelock.connect(url)") }
    val login = first["login"]?.value?.let(::loginOf) ?: settings.login(places[0].substringBefore("/"))
    return RedisServer(
        hosts = places.map { it.substringBefore("/") }.map { hostAndPort(it.substringBeforeLast(":"), portOf(it)) },
        database = mode.callIfPresent("getDatabase") as Int? ?: 0,
        login = login,
        tls = if (first["kind"]?.value == "s") settings.tls() else null,
        sentinels = sentinelsOf(mode),
        socket = places[0].takeIf { first["kind"]?.value == "+uds" },
        prefix = { if (withPrefix) settings.prefix() else null },
    )
}

/** Whether a `RedissonClient` changes the names of keys. */
internal fun hasNameMapper(redisson: Any): Boolean {
    val config = redisson.get<Any>("getConfig")
    val mode = TOPOLOGY_GETTERS.firstNotNullOfOrNull { config.callIfPresent(it) } ?: config
    return !Settings(config, mode).hasDefault("getNameMapper")
}

/** Returns the configuration of the topology in use (single server, Sentinels, …), and its addresses. */
private fun topologyOf(config: Any): Pair<Any, List<*>> {
    config.call("getSingleServerConfig")?.let { return it to listOfNotNull(it.call("getAddress")) }
    config.call("getMasterSlaveServersConfig")?.let { return it to listOfNotNull(it.call("getMasterAddress")) }
    config.call("getSentinelServersConfig")?.let { return it to it.get<List<*>>("getSentinelAddresses") }
    config.call("getClusterServersConfig")?.let { return it to it.get<List<*>>("getNodeAddresses") }
    refuse("Redisson with replicated servers, or without servers", "pass the URL of the primary, or of its Sentinels")
}

/** Returns the port of an address; 0 for a Unix socket. */
private fun portOf(place: String): Int = place.substringAfterLast(":").toIntOrNull() ?: 0

private fun loginOf(text: String): Login {
    val parts = try {
        text.split(":", limit = 2).map { URLDecoder.decode(it, Charsets.UTF_8) }
    } catch (_: IllegalArgumentException) {
        // Don't pass the decoder's exception on, as its message shows a part of the password.
        refuse("an address with a stray % in its login", "write it as %25")
    }
    return if (parts.size == 1) Login(null, parts[0]) else Login(parts[0], parts[1])
}

private fun sentinelsOf(mode: Any): Sentinels? {
    if (!mode.isA("org.redisson.config.SentinelServersConfig")) return null
    // Redisson would fall back to the servers' password, but a Sentinel without a password rejects every login.
    val password = mode.call("getSentinelPassword") as String?
    return Sentinels(mode.get("getMasterName"), Login(mode.call("getSentinelUsername") as String?, password))
}

/** Reads settings that Redisson 3 keeps per topology, and Redisson 4 also in the `Config`, which has priority. */
private class Settings(private val config: Any, private val mode: Any) {
    private fun all(getter: String) = listOfNotNull(config.callIfPresent(getter), mode.callIfPresent(getter))

    private fun customValue(getter: String) = all(getter).firstOrNull { !isDefault(it.javaClass) }

    private fun isDefault(type: Class<*>) =
        type.name.startsWith("org.redisson.") && type.simpleName.startsWith("Default")

    fun hasDefault(getter: String) = customValue(getter) == null

    fun text(getter: String) = all(getter).firstOrNull() as String?

    /** Returns the login for the server at `place`, which is a host and a port. */
    fun login(place: String): Login {
        val password = text("getPassword")
        val provider = customValue("getCredentialsResolver")
            ?.let { redissonCredentials(it, place.substringBeforeLast(":"), portOf(place), password) }
        return Login(text("getUsername"), password, provider)
    }

    fun prefix(): String? {
        val mapper = customValue("getNameMapper") ?: return null
        if (!mapper.isA("org.redisson.config.PrefixNameMapper")) refuseKeyMapper()
        return mapper.call("getPrefix") as String?
    }

    fun tls(): Tls {
        val modes = all("getSslVerificationMode").map(Any::toString)
        val checksName =
            if (modes.isEmpty()) mode.get("isSslEnableEndpointIdentification") else modes.all { it == "STRICT" }
        val isOpaque = (all("getSslTrustManagerFactory") + all("getSslKeyManagerFactory")).isNotEmpty()
        return Tls("NONE" !in modes, checksName, isOpaque, store("getSslTruststore"), store("getSslKeystore"))
    }

    private fun store(getter: String) = (all(getter).firstOrNull() as URL?)?.let {
        Store(text("getSslKeystoreType"), text("${getter}Password")?.toCharArray(), it::openStream)
    }
}
