package io.github.fencelock.libraries;

import static io.github.fencelock.libraries.Redis.HOST;
import static io.github.fencelock.libraries.Redis.PASSWORD;
import static io.github.fencelock.libraries.Redis.USER;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.fencelock.Client;
import io.github.fencelock.ClientOptions;
import io.github.fencelock.Fencelock;
import io.github.fencelock.InvalidArgumentException;
import io.github.fencelock.Lease;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisCredentials;
import io.lettuce.core.RedisCredentialsProvider;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SslOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.resource.ClientResources;
import io.lettuce.core.tracing.MicrometerTracing;
import io.micrometer.observation.ObservationRegistry;
import java.net.Socket;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.KeyStore;
import java.security.Provider;
import java.security.Security;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import javax.net.ssl.SSLContext;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.pool2.impl.GenericObjectPoolConfig;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.config.SslVerificationMode;
import org.redisson.spring.data.connection.RedissonConnectionFactory;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.target.HotSwappableTargetSource;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisSocketConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.RedisStaticMasterReplicaConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.core.StringRedisTemplate;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.JedisClientConfig;
import redis.clients.jedis.JedisCluster;
import redis.clients.jedis.JedisPool;
import redis.clients.jedis.JedisSentinelPool;
import redis.clients.jedis.UnifiedJedis;

/** Tests that each library's clients connect fencelock to the right database of a real server, or are refused. */
@SuppressWarnings("deprecation") // Both versions of each library have these calls.
class ConnectTest {
  private static final String SENTINEL_PASS = "of the&Sentinel";
  private static final String ESCAPED = URLEncoder.encode(PASSWORD, StandardCharsets.UTF_8).replace("+", "%20");
  private static final ClientOptions LONG_TIMEOUTS =
      new ClientOptions().connectTimeout(Redis.HANG_LIMIT).responseTimeout(Redis.HANG_LIMIT);

  @TempDir static Path folder;
  private static Certificates files;
  private static Redis plain, secure, sentinel, cluster;

  @BeforeAll
  static void start() throws Exception {
    files = Certificates.make(folder);
    plain = new Redis(folder).withUser();
    secure = files.server(folder);
    sentinel = new Redis(folder, "sentinel monitor main " + HOST + " " + plain.port + " 1",
        "sentinel monitor other " + HOST + " " + secure.port + " 1", "requirepass \"" + SENTINEL_PASS + "\"");
    cluster = new Redis(
        folder, "cluster-enabled yes", "cluster-announce-ip " + HOST, "cluster-port " + Redis.freePort());
    cluster.withUser().cli("cluster", "addslotsrange", "0", "16383");
    await().atMost(Redis.HANG_LIMIT).until(() -> cluster.cli("cluster", "info").contains("state:ok"));
  }

  @AfterAll
  static void stop() {
    List.of(plain, secure, sentinel, cluster).forEach(Redis::close);
  }

  private static void reaches(Object redis, Redis server, int database) throws InterruptedException {
    reaches(redis, LONG_TIMEOUTS, server, database, "a");
  }

  private static void reaches(Object redis, ClientOptions options, Redis server, int database, String key)
      throws InterruptedException {
    try (Client client = Fencelock.connect(redis, options);
        Lease lease = client.lock("a").ttl(Duration.ofMinutes(5)).acquire(Redis.HANG_LIMIT)) {
      assertThat(server.cli("-n", "" + database, "get", key)).startsWith("fl1-");
      lease.check();
    }
  }

  private static void isRefused(Object redis, String advice) {
    assertThatThrownBy(() -> Fencelock.connect(redis))
        .isInstanceOf(InvalidArgumentException.class).hasMessageContaining(advice).hasMessageNotContaining("p@ss");
  }

  private static ClientOptions withPems() throws Exception {
    return LONG_TIMEOUTS.tlsCa(Files.readString(files.ca()))
        .tlsCert(Files.readString(files.cert()), Files.readString(files.key()));
  }

  private static RedisURI uri(RedisURI.Builder builder, int database) {
    return builder.withAuthentication(USER, PASSWORD).withDatabase(database).build();
  }

  @Test
  void readsSettingsFromLettuce() throws Exception {
    RedisURI uri = uri(RedisURI.Builder.redis(HOST, plain.port), 3);
    reaches(uri, plain, 3);
    reaches(uri(RedisURI.Builder.socket(plain.socket.toString()), 4), plain, 4);
    reaches(uri(RedisURI.Builder.sentinel(HOST, sentinel.port, "main", SENTINEL_PASS), 5), plain, 5);
    reaches(RedisURI.create("redis://app:" + ESCAPED + "@" + plain.address() + "/6"), plain, 6);
    try (RedisClient one = RedisClient.create(uri);
        RedisClient none = RedisClient.create();
        RedisClusterClient many = RedisClusterClient.create(uri(RedisURI.Builder.redis(HOST, cluster.port), 0))) {
      reaches(one, plain, 3);
      reaches(many, cluster, 0);
      isRefused(none, "without an address");
      assertThat(Fencelock.shared(one)).isSameAs(Fencelock.shared(uri));
    }
    assertThat(Fencelock.shared(uri)).isNotSameAs(Fencelock.shared(uri(RedisURI.Builder.redis(HOST, plain.port), 4)));
    RedisURI watched = uri(RedisURI.Builder.sentinel(HOST, sentinel.port, "main"), 5);
    watched.getSentinels().get(0)
        .setCredentialsProvider(RedisCredentialsProvider.from(() -> RedisCredentials.just(USER, PASSWORD)));
    isRefused(watched, "Sentinels' password");
  }

  @Test
  void acceptsAPasswordThatTheServerDoesNotNeed() throws Exception {
    RedisURI uri = RedisURI.Builder.redis(HOST, secure.port).withSsl(true).withPassword("unused".toCharArray()).build();
    reaches(uri, withPems(), secure, 0, "a");
  }

  @Test
  void readsTlsSettingsFromLettuce() throws Exception {
    RedisURI uri = RedisURI.Builder.redis(HOST, secure.port).withSsl(true).build();
    reaches(uri, withPems(), secure, 0, "a");
    reaches(uri, LONG_TIMEOUTS.tlsCaFile(files.ca()).tlsCertFiles(files.cert(), files.key()), secure, 0, "a");
    SslOptions.Builder ssl = SslOptions.builder()
        .keystore(files.keyStore().toUri().toURL(), Certificates.PASSWORD.toCharArray())
        .truststore(files.trustStore().toUri().toURL(), Certificates.PASSWORD);
    try (RedisClient client = RedisClient.create(uri)) {
      client.setOptions(io.lettuce.core.ClientOptions.builder().sslOptions(ssl.build()).build());
      reaches(client, secure, 0);
      SslOptions ready = SslOptions.builder().trustManager(files.ca().toFile()).build();
      client.setOptions(io.lettuce.core.ClientOptions.builder().sslOptions(ready).build());
      isRefused(client, "tlsCa");
      reaches(client, withPems(), secure, 0, "a");
    }
    // The certificate is not valid for this spelling of the address.
    RedisURI renamed = RedisURI.Builder.redis("::ffff:" + HOST, secure.port).withSsl(true).build();
    assertThatThrownBy(() -> Fencelock.connect(renamed, withPems())).hasMessageContaining("not valid for the name");
    renamed.setVerifyPeer(io.lettuce.core.SslVerifyMode.CA);
    reaches(renamed, withPems(), secure, 0, "a");
    uri.setVerifyPeer(false);
    isRefused(uri, "dangerAcceptInvalidCerts");
    ClientOptions careless = LONG_TIMEOUTS.dangerAcceptInvalidCerts();
    reaches(uri, careless.tlsCert(Files.readString(files.cert()), Files.readString(files.key())), secure, 0, "a");
  }

  private static DefaultJedisClientConfig.Builder jedis(int database) {
    return DefaultJedisClientConfig.builder().user(USER).password(PASSWORD).database(database).timeoutMillis(60_000);
  }

  @Test
  void readsSettingsFromJedis() throws Exception {
    HostAndPort address = new HostAndPort(HOST, plain.port);
    JedisClientConfig guard = DefaultJedisClientConfig.builder().password(SENTINEL_PASS).timeoutMillis(60_000).build();
    Set<HostAndPort> sentinels = Set.of(new HostAndPort(HOST, sentinel.port));
    try (JedisPool pool = new JedisPool(address, jedis(3).build());
        JedisPool byUrl = new JedisPool(URI.create("redis://app:" + ESCAPED + "@" + plain.address() + "/7"));
        UnifiedJedis pooled = Version.pooledJedis(address, jedis(4), "shop:");
        JedisSentinelPool watchedPool = new JedisSentinelPool("main", sentinels, jedis(5).build(), guard);
        UnifiedJedis watched = Version.watchedJedis(sentinels, jedis(6).build(), guard);
        JedisCluster many = new JedisCluster(Set.of(new HostAndPort(HOST, cluster.port)), jedis(0).build())) {
      reaches(pool, plain, 3);
      reaches(byUrl, plain, 7);
      pooled.set("probe", "1");
      assertThat(plain.cli("-n", "4", "get", "shop:probe")).isEqualTo("1");
      reaches(pooled, LONG_TIMEOUTS, plain, 4, "shop:a");
      reaches(pooled, LONG_TIMEOUTS.prefix("given:"), plain, 4, "given:a");
      reaches(watchedPool, plain, 5);
      reaches(watched, plain, 6);
      reaches(many, cluster, 0);
    }
  }

  @Test
  void refusesJedisSettingsThatCannotBeRead() throws Exception {
    HostAndPort address = new HostAndPort(HOST, plain.port);
    try (Jedis one = new Jedis(address);
        JedisPool mapped = new JedisPool(address, jedis(0).hostAndPortMapper(given -> given).build());
        JedisPool dialer = new JedisPool(new GenericObjectPoolConfig<>(), Socket::new, jedis(0).build())) {
      isRefused(one, "its pool");
      isRefused(mapped, "announced");
      isRefused(dialer, "socket factory");
    }
  }

  @Test
  void readsTlsSettingsFromJedis() throws Exception {
    HostAndPort address = new HostAndPort(HOST, secure.port);
    char[] password = Certificates.PASSWORD.toCharArray();
    var ssl = redis.clients.jedis.SslOptions.builder()
        .truststore(files.trustStore().toFile(), password).keystore(files.keyStore().toFile(), password).build();
    var factory = SSLContext.getDefault().getSocketFactory();
    try (JedisPool stores = new JedisPool(address, DefaultJedisClientConfig.builder().sslOptions(ssl).build());
        JedisPool ready =
            new JedisPool(address, DefaultJedisClientConfig.builder().ssl(true).sslSocketFactory(factory).build())) {
      reaches(stores, secure, 0);
      isRefused(ready, "tlsCa");
      reaches(ready, withPems(), secure, 0, "a");
    }
  }

  @Test
  void aSharedClientLoadsItsTrustStoreOnce(@TempDir Path own) throws Exception {
    AtomicInteger loads = new AtomicInteger();
    Provider real = KeyStore.getInstance("PKCS12").getProvider();
    Provider counting = new Provider("counting", "1", "counts the key stores that are made") {
      @Override
      public Service getService(String type, String algorithm) {
        if (!type.equals("KeyStore") || !algorithm.equals("counted")) {
          return null;
        }
        loads.incrementAndGet();
        return real.getService(type, "PKCS12");
      }
    };
    Path store = Files.copy(files.trustStore(), own.resolve("trust"));
    Map<String, String> properties = Map.of("", "" + store, "Type", "counted", "Password", Certificates.PASSWORD);
    RedisURI uri = RedisURI.create("rediss://" + secure.address());
    Security.addProvider(counting);
    properties.forEach((name, value) -> System.setProperty("javax.net.ssl.trustStore" + name, value));
    try {
      Client first = Fencelock.shared(uri);
      assertThat(Fencelock.shared(uri)).isSameAs(first);
      assertThat(loads).hasValue(1);
      Files.copy(files.keyStore(), store, StandardCopyOption.REPLACE_EXISTING);
      assertThat(Fencelock.shared(uri)).isNotSameAs(first);
    } finally {
      properties.keySet().forEach(name -> System.clearProperty("javax.net.ssl.trustStore" + name));
      Security.removeProvider(counting.getName());
    }
  }

  private static Config redisson(Function<Config, org.redisson.config.BaseConfig<?>> mode) {
    Config config = new Config();
    Version.logIn(config, mode.apply(config).setTimeout(60_000));
    return config;
  }

  @Test
  void refusesARedissonAddressWithOurParametersOrABrokenLogin() {
    Map.of("redis://%s/0?prefix=eu:", "[prefix]", "redis://:12/secret@%s", "%2F", "redis://:%%secret@%s", "%25")
        .forEach((address, advice) -> {
          Config config = new Config();
          config.useSingleServer().setAddress(address.formatted(plain.address()));
          assertThatThrownBy(() -> Fencelock.connect(config)).isInstanceOf(InvalidArgumentException.class)
              .hasMessageContaining(advice).hasMessageNotContaining("secret").hasNoCause();
        });
  }

  @Test
  void readsSettingsFromRedisson() throws Exception {
    Config single =
        redisson(config -> config.useSingleServer().setAddress("redis://" + plain.address()).setDatabase(3));
    RedissonClient client = Redisson.create(single);
    try {
      reaches(client, plain, 3);
      reaches(new RedissonConnectionFactory(client), plain, 3);
    } finally {
      client.shutdown();
    }
    reaches(redisson(config -> config.useSingleServer().setAddress("redis+uds://" + plain.socket).setDatabase(4)),
        plain, 4);
    reaches(redisson(config -> config.useSentinelServers().addSentinelAddress("redis://" + sentinel.address())
        .setMasterName("main").setSentinelPassword(SENTINEL_PASS).setDatabase(5)), plain, 5);
    reaches(redisson(config -> config.useMasterSlaveServers().setMasterAddress("redis://" + plain.address())),
        plain, 0);
    reaches(redisson(config -> config.useClusterServers().addNodeAddress("redis://" + cluster.address())), cluster, 0);
    Config inAddress = new Config();
    inAddress.useSingleServer().setAddress("redis://app:" + ESCAPED + "@" + plain.address());
    reaches(inAddress, plain, 0);
    isRefused(redisson(config -> config.useReplicatedServers().addNodeAddress("redis://" + plain.address())),
        "primary");
    Version.mapNames(single);
    isRefused(single, "option prefix");
    reaches(single, LONG_TIMEOUTS.prefix("shop:"), plain, 3, "shop:a");
  }

  @Test
  void redissonWithSentinelsThatWantNoPassword() throws Exception {
    try (Redis open = new Redis(folder, "sentinel monitor main " + HOST + " " + plain.port + " 1")) {
      reaches(redisson(config -> config.useSentinelServers().addSentinelAddress("redis://" + open.address())
          .setMasterName("main")), plain, 0);
    }
  }

  @Test
  void theStoresOfTheJvmAreUsed() throws Exception {
    Map<String, String> stores = Map.of(
        "javax.net.ssl.trustStore", "" + files.trustStore(), "javax.net.ssl.trustStorePassword", Certificates.PASSWORD,
        "javax.net.ssl.keyStore", "" + files.keyStore(), "javax.net.ssl.keyStorePassword", Certificates.PASSWORD);
    stores.forEach(System::setProperty);
    try {
      reaches(RedisURI.create("rediss://" + secure.address()), secure, 0);
    } finally {
      stores.keySet().forEach(System::clearProperty);
    }
  }

  @Test
  void theCasInTheFolderOfTheJvmAreTrusted(@TempDir Path home) throws Exception {
    Files.copy(files.trustStore(), Files.createDirectories(home.resolve("lib/security")).resolve("cacerts"));
    ClientOptions options = LONG_TIMEOUTS.tlsCert(Files.readString(files.cert()), Files.readString(files.key()));
    RedisURI uri = RedisURI.create("rediss://" + secure.address());
    // Java loads its security settings from the real folder at their first use, which `Certificates` has made.
    String realHome = System.setProperty("java.home", home.toString());
    System.setProperty("javax.net.ssl.trustStorePassword", Certificates.PASSWORD);
    try {
      reaches(uri, options, secure, 0, "a");
    } finally {
      System.setProperty("java.home", realHome);
      System.clearProperty("javax.net.ssl.trustStorePassword");
    }
  }

  @Test
  void readsTlsSettingsFromRedisson() throws Exception {
    Config config = new Config();
    config.useSingleServer().setAddress("rediss://" + secure.address())
        .setSslTruststore(files.trustStore().toUri().toURL()).setSslTruststorePassword(Certificates.PASSWORD)
        .setSslKeystore(files.keyStore().toUri().toURL()).setSslKeystorePassword(Certificates.PASSWORD);
    reaches(config, secure, 0);
    config.useSingleServer().setSslKeystorePassword("wrong");
    isRefused(config, "key store");
    config.useSingleServer().setSslVerificationMode(SslVerificationMode.NONE);
    isRefused(config, "dangerAcceptInvalidCerts");
  }

  private static <T extends RedisConfiguration.WithAuthentication> T loggedIn(T settings, int database) {
    settings.setUsername(USER);
    settings.setPassword(PASSWORD);
    if (settings instanceof RedisConfiguration.WithDatabaseIndex indexed) {
      indexed.setDatabase(database);
    }
    return settings;
  }

  @Test
  void readsSettingsFromSpringData() throws Exception {
    var one = loggedIn(new RedisStandaloneConfiguration(HOST, plain.port), 3);
    var watched = loggedIn(new RedisSentinelConfiguration("main", Set.of(sentinel.address())), 5);
    watched.setSentinelPassword(SENTINEL_PASS);
    var many = loggedIn(new RedisClusterConfiguration(List.of(cluster.address())), 0);
    reaches(new LettuceConnectionFactory(one), plain, 3);
    reaches(new JedisConnectionFactory(one), plain, 3);
    reaches(new LettuceConnectionFactory(watched), plain, 5);
    reaches(new JedisConnectionFactory(watched), plain, 5);
    reaches(new LettuceConnectionFactory(many), cluster, 0);
    reaches(new JedisConnectionFactory(many), cluster, 0);
    reaches(new LettuceConnectionFactory(loggedIn(new RedisSocketConfiguration(plain.socket.toString()), 4)), plain, 4);
    reaches(new StringRedisTemplate(new LettuceConnectionFactory(one)), plain, 3);
    isRefused(new RedisTemplate<>(), "serializer");
    isRefused(new LettuceConnectionFactory(new RedisStaticMasterReplicaConfiguration(HOST, plain.port)), "primary");
  }

  /** Wraps a client as an aspect for tracing does. */
  private static ProxyFactory traced(Object client, boolean isSubclass) {
    ProxyFactory proxies = new ProxyFactory(client);
    proxies.setProxyTargetClass(isSubclass);
    proxies.addAdvice((MethodInterceptor) MethodInvocation::proceed);
    return proxies;
  }

  @Test
  void readsSettingsThroughTracing() throws Exception {
    var one = loggedIn(new RedisStandaloneConfiguration(HOST, plain.port), 3);
    ClientResources resources =
        ClientResources.builder().tracing(new MicrometerTracing(ObservationRegistry.create(), "redis")).build();
    var factory =
        new LettuceConnectionFactory(one, LettuceClientConfiguration.builder().clientResources(resources).build());
    reaches(factory, plain, 3);
    resources.shutdown();
    reaches(traced(traced(factory, true).getProxy(), false).getProxy(), plain, 3);
    reaches(new StringRedisTemplate((RedisConnectionFactory) traced(factory, false).getProxy()), plain, 3);
    ProxyFactory swappable = traced(factory, true);
    swappable.setTargetSource(new HotSwappableTargetSource(factory));
    isRefused(swappable.getProxy(), "pass a URL");
  }
}
