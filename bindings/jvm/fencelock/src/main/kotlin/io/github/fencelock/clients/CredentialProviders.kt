package io.github.fencelock.clients

import io.github.fencelock.Credentials
import io.github.fencelock.CredentialsFunction
import io.lettuce.core.CredentialsProvider
import io.lettuce.core.RedisCredentials
import org.redisson.config.CredentialsResolver
import org.springframework.data.redis.connection.RedisConfiguration
import org.springframework.data.redis.connection.lettuce.RedisCredentialsProviderFactory
import java.net.InetSocketAddress
import java.util.function.Supplier

// These functions turn the credential providers of other libraries into fencelock's option `credentials`.

/** Calls a provider as Jedis does for a new connection. */
internal fun jedisCredentials(provider: Supplier<*>) = CredentialsFunction(provider) {
    val hasHooks = provider.isA("redis.clients.jedis.RedisCredentialsProvider")
    // A manager of tokens has none before its start. Starting it again does nothing.
    if (provider.isA("redis.clients.jedis.authentication.AuthXManager")) provider.call("start")
    try {
        if (hasHooks) provider.call("prepare")
        val login: Any? = provider.get()
        credentialsOf(login?.call("getUser") as String?, login?.call("getPassword") as CharArray?)
    } finally {
        if (hasHooks) provider.call("cleanUp")
    }
}

internal fun lettuceCredentials(provider: Any) = CredentialsFunction(provider) { resolve(provider) }

/** Uses the provider that a `RedisCredentialsProviderFactory` makes for a configuration with this login. */
internal fun springCredentials(providers: Any, config: Any, login: Login): CredentialsFunction {
    val provider = lazy<Any?> {
        (providers as RedisCredentialsProviderFactory).createCredentialsProvider(config as RedisConfiguration)
    }
    return CredentialsFunction(providers, listOf(login.user, login.password)) { resolve(checkNotNull(provider.value)) }
}

/** Asks a resolver about the first server. As in Redisson, the configured password applies if it returns none. */
internal fun redissonCredentials(resolver: Any, host: String, port: Int, password: String?) =
    CredentialsFunction(resolver) {
        val login = (resolver as CredentialsResolver).resolve(InetSocketAddress(host, port)).toCompletableFuture().get()
        Credentials(login.username, login.password ?: password.orEmpty())
    }

/** Asks either kind of Lettuce's providers for its login. */
@Suppress("DEPRECATION") // Before Lettuce 7.9, the deprecated kind is the only one.
internal fun lettuceLogin(provider: Any): RedisCredentials? = when (provider) {
    is io.lettuce.core.RedisCredentialsProvider -> provider.resolveCredentials().block()
    else -> (provider as CredentialsProvider).resolveCredentialsAsync().toCompletableFuture().get()
}

private fun resolve(provider: Any): Credentials {
    val login = lettuceLogin(provider)
    return credentialsOf(login?.username, login?.password)
}

private fun credentialsOf(user: String?, password: CharArray?) = Credentials(user, password?.concatToString().orEmpty())
