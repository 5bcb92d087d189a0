package io.github.fencelock.libraries;

import static io.github.fencelock.libraries.Redis.HOST;
import static io.github.fencelock.libraries.Redis.USER;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.fencelock.Client;
import io.github.fencelock.ClientOptions;
import io.github.fencelock.Credentials;
import io.github.fencelock.Fencelock;
import io.github.fencelock.FencelockException;
import io.github.fencelock.Lease;
import io.github.fencelock.UnavailableException;
import io.lettuce.authx.TokenBasedRedisCredentialsProvider;
import io.lettuce.core.RedisCredentials;
import io.lettuce.core.RedisCredentialsProvider;
import io.lettuce.core.RedisURI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.connection.lettuce.RedisCredentialsProviderFactory;
import redis.clients.authentication.core.IdentityProvider;
import redis.clients.authentication.core.SimpleToken;
import redis.clients.authentication.core.TokenAuthConfig;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.DefaultRedisCredentials;
import redis.clients.jedis.DefaultRedisCredentialsProvider;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPool;
import redis.clients.jedis.authentication.AuthXManager;

/** Each library's provider of credentials, on a server whose password rotates. */
@SuppressWarnings("deprecation") // Both versions of each library have these calls.
class CredentialsTest {
  private static final ClientOptions PATIENT = new ClientOptions().connectTimeout(Redis.HANG_LIMIT);

  @TempDir Path folder;
  private Redis server;
  private volatile String password;

  @BeforeEach
  void start() throws Exception {
    server = new Redis(folder).withUser();
    setPassword("first");
  }

  @AfterEach
  void stop() {
    server.close();
  }

  private void setPassword(String next) {
    password = next;
    server.cli("acl", "setuser", USER, "resetpass", ">" + next);
    server.cli("client", "kill", "user", USER);
  }

  private void survivesARotation(Object source, ClientOptions options, Runnable rotate) throws Exception {
    try (Client client = Fencelock.connect(source, options);
        Lease lease = client.lock("a").ttl(Duration.ofMinutes(10)).acquire(Redis.HANG_LIMIT)) {
      rotate.run();
      setPassword("second");
      await().atMost(Redis.HANG_LIMIT).ignoreExceptionsInstanceOf(FencelockException.class).untilAsserted(lease::renew);
    }
  }

  private void survivesARotation(Object source) throws Exception {
    survivesARotation(source, PATIENT, () -> {});
  }

  private RedisCredentialsProvider lettuceProvider() {
    return RedisCredentialsProvider.from(() -> RedisCredentials.just(USER, password));
  }

  private RedisURI uriWith(RedisCredentialsProvider provider) {
    return RedisURI.Builder.redis(HOST, server.port).withAuthentication(provider).build();
  }

  private JedisPool poolWith(DefaultJedisClientConfig.Builder config) {
    return new JedisPool(new HostAndPort(HOST, server.port), config.build());
  }

  @Test
  void theOptionReplacesTheClientsProvider() throws Exception {
    RedisURI wrong = uriWith(RedisCredentialsProvider.from(() -> RedisCredentials.just(USER, "wrong")));
    survivesARotation(wrong, PATIENT.credentials(() -> new Credentials(USER, password)), () -> {});
  }

  @Test
  void followsLettuce() throws Exception {
    survivesARotation(uriWith(lettuceProvider()));
  }

  /** Returns the settings for the managers of tokens that both libraries use for Entra ID. A token lasts 0.4 s. */
  private TokenAuthConfig shortTokens() {
    IdentityProvider identities = () -> {
      long now = System.currentTimeMillis();
      return new SimpleToken(USER, password, now + 400, now, Map.of());
    };
    return TokenAuthConfig.builder().identityProviderConfig(() -> identities).expirationRefreshRatio(0.5f)
        .tokenRequestExecTimeoutInMs((int) Redis.HANG_LIMIT.toMillis()).build();
  }

  @Test
  void followsTheStreamingProviderOfLettuce() throws Exception {
    try (var provider = TokenBasedRedisCredentialsProvider.create(shortTokens())) {
      survivesARotation(uriWith(provider));
    }
  }

  @Test
  void followsTheTokenManagerOfJedis() throws Exception {
    AuthXManager tokens = new AuthXManager(shortTokens());
    try (JedisPool pool = poolWith(DefaultJedisClientConfig.builder().authXManager(tokens))) {
      survivesARotation(pool);
    } finally {
      tokens.stop();
    }
  }

  @Test
  void followsSpringData() throws Exception {
    var config = LettuceClientConfiguration.builder().redisCredentialsProviderFactory(
        new RedisCredentialsProviderFactory() {
          @Override
          public RedisCredentialsProvider createCredentialsProvider(RedisConfiguration settings) {
            return lettuceProvider();
          }
        }).build();
    var factory = new LettuceConnectionFactory(new RedisStandaloneConfiguration(HOST, server.port), config);
    var settings = new RedisStandaloneConfiguration(HOST, server.port);
    assertThat(Fencelock.shared(new LettuceConnectionFactory(settings, config))).isSameAs(Fencelock.shared(factory));
    settings.setPassword("another login");
    assertThat(Fencelock.shared(new LettuceConnectionFactory(settings, config))).isNotSameAs(Fencelock.shared(factory));
    survivesARotation(factory);
  }

  @Test
  void followsJedisAndCallsItsHooks() throws Exception {
    var provider = new redis.clients.jedis.RedisCredentialsProvider() {
      private final ThreadLocal<String> prepared = new ThreadLocal<>();

      @Override
      public void prepare() {
        prepared.set(password);
      }

      @Override
      public DefaultRedisCredentials get() {
        return new DefaultRedisCredentials(USER, prepared.get());
      }
    };
    try (JedisPool pool = poolWith(DefaultJedisClientConfig.builder().credentialsProvider(provider))) {
      survivesARotation(pool);
    }
  }

  @Test
  void followsTheStoredLoginOfJedis() throws Exception {
    var stored = new DefaultRedisCredentialsProvider(new DefaultRedisCredentials(USER, password));
    try (JedisPool pool = poolWith(DefaultJedisClientConfig.builder().credentialsProvider(stored));
        JedisPool equal = poolWith(DefaultJedisClientConfig.builder().user(USER).password(password))) {
      assertThat(Fencelock.shared(pool)).isSameAs(Fencelock.shared(equal));
      survivesARotation(pool, PATIENT, () -> stored.setCredentials(new DefaultRedisCredentials(USER, "second")));
    }
  }

  @Test
  void followsRedisson() throws Exception {
    Config config = new Config();
    config.useSingleServer().setAddress("redis://" + server.address()).setCredentialsResolver(
        address -> CompletableFuture.completedFuture(new org.redisson.config.Credentials(USER, password)));
    survivesARotation(config);
  }

  @Test
  void differentFunctionsShareNoClient() {
    RedisCredentialsProvider provider = lettuceProvider();
    assertThat(Fencelock.shared(uriWith(provider)))
        .isSameAs(Fencelock.shared(uriWith(provider))).isNotSameAs(Fencelock.shared(uriWith(lettuceProvider())));
    String url = "redis://" + server.address();
    Callable<Credentials> function = () -> new Credentials(USER, password);
    assertThat(Fencelock.shared(url, PATIENT.credentials(function)))
        .isSameAs(Fencelock.shared(url, PATIENT.credentials(function)))
        .isNotSameAs(Fencelock.shared(url, PATIENT.credentials(function::call)));
  }

  @Test
  void aFailureNamesItsClassButNotItsMessage() {
    CompletableFuture<Boolean> isDaemon = new CompletableFuture<>();
    ClientOptions failing = PATIENT.credentials(() -> {
      isDaemon.complete(Thread.currentThread().isDaemon());
      throw new IllegalStateException("the token s3cret has expired");
    });
    assertThatThrownBy(() -> Fencelock.connect("redis://" + server.address(), failing))
        .isInstanceOf(UnavailableException.class)
        .hasMessageContaining("IllegalStateException").hasMessageNotContaining("s3cret");
    assertThat(isDaemon).isCompletedWithValue(true);
    assertThat(new Credentials(USER, "s3cret").toString()).doesNotContain("s3cret");
  }
}
