package io.github.fencelock.libraries;

import static io.github.fencelock.libraries.Redis.HOST;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.fencelock.BackendException;
import io.github.fencelock.Client;
import io.github.fencelock.ClientOptions;
import io.github.fencelock.Fenced;
import io.github.fencelock.Fencelock;
import io.github.fencelock.FencelockException;
import io.github.fencelock.InvalidArgumentException;
import io.github.fencelock.Lease;
import io.github.fencelock.LockLostException;
import io.github.fencelock.NotHeldException;
import io.lettuce.core.RedisClient;
import io.lettuce.core.cluster.RedisClusterClient;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Deque;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.spring.data.connection.RedissonConnectionFactory;
import org.springframework.dao.DataAccessException;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.jedis.JedisClientConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisOperations;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.core.SessionCallback;
import org.springframework.data.redis.core.StringRedisTemplate;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.JedisCluster;
import redis.clients.jedis.JedisPool;
import redis.clients.jedis.UnifiedJedis;

/** Fenced commands by each library's clients, on one server and on a cluster. */
@SuppressWarnings("deprecation") // Both versions of each library have these calls.
class FencedTest {
  /** Redis closes a connection instead of sending a reply above this limit. */
  private static final String SMALL_REPLIES = "client-output-buffer-limit normal 1mb 0 0";
  private static final int TIMEOUT_MS = (int) Redis.HANG_LIMIT.toMillis();
  private static final Map<String, Object> CLIENTS = new LinkedHashMap<>();
  private static final Deque<AutoCloseable> OPENED = new ArrayDeque<>();

  @TempDir static Path folder;
  private static Redis plain, first, second;
  private static Client plainLocks, clusterLocks;

  private static <T extends AutoCloseable> T opened(T resource) {
    OPENED.push(resource);
    return resource;
  }

  private static Redis node(int busPort, String from, String to) throws Exception {
    Redis node = opened(new Redis(
        folder, SMALL_REPLIES, "cluster-enabled yes", "cluster-announce-ip " + HOST, "cluster-port " + busPort));
    node.cli("cluster", "addslotsrange", from, to);
    return node;
  }

  @BeforeAll
  static void start() throws Exception {
    plain = opened(new Redis(folder, SMALL_REPLIES));
    first = node(Redis.freePort(), "0", "16382");
    int busPort = Redis.freePort();
    second = node(busPort, "16383", "16383");
    first.cli("cluster", "meet", HOST, "" + second.port, "" + busPort);
    for (Redis node : List.of(first, second)) {
      await().atMost(Redis.HANG_LIMIT).until(() -> node.cli("cluster", "info").contains("state:ok"));
    }
    ClientOptions patient = new ClientOptions().connectTimeout(Redis.HANG_LIMIT).responseTimeout(Redis.HANG_LIMIT);
    plainLocks = opened(Fencelock.connect("redis://" + plain.address(), patient));
    clusterLocks = opened(Fencelock.connect("redis://" + first.address(), patient));
    openClients();
    openSpringClients();
  }

  private static DefaultJedisClientConfig.Builder jedis() {
    return DefaultJedisClientConfig.builder().timeoutMillis(TIMEOUT_MS);
  }

  private static RedissonClient redisson(Config config) {
    RedissonClient client = Redisson.create(config);
    OPENED.push(client::shutdown);
    return client;
  }

  private static Config singleRedisson() {
    Config config = new Config();
    // Redisson waits for its timeout after a connection has broken.
    config.useSingleServer().setAddress("redis://" + plain.address()).setTimeout(10_000)
        .setConnectionMinimumIdleSize(1);
    return config;
  }

  private static void openClients() {
    CLIENTS.put("Jedis pool", opened(new JedisPool(new HostAndPort(HOST, plain.port), jedis().build())));
    CLIENTS.put("Jedis cluster", opened(new JedisCluster(Set.of(new HostAndPort(HOST, first.port)), jedis().build())));
    CLIENTS.put("Lettuce", opened(opened(RedisClient.create("redis://" + plain.address())).connect()));
    CLIENTS.put("Lettuce cluster", opened(opened(RedisClusterClient.create("redis://" + first.address())).connect()));
    CLIENTS.put("Redisson", redisson(singleRedisson()));
    Config many = new Config();
    many.useClusterServers().addNodeAddress("redis://" + first.address()).setTimeout(10_000)
        .setMasterConnectionMinimumIdleSize(1);
    CLIENTS.put("Redisson cluster", redisson(many));
  }

  private static void openSpringClients() {
    var one = new RedisStandaloneConfiguration(HOST, plain.port);
    var many = new RedisClusterConfiguration(List.of(first.address()));
    var patient =
        JedisClientConfiguration.builder().readTimeout(Redis.HANG_LIMIT).connectTimeout(Redis.HANG_LIMIT).build();
    Map.of("Spring Lettuce", new LettuceConnectionFactory(one),
        "Spring Lettuce cluster", new LettuceConnectionFactory(many)).forEach((name, factory) -> {
          factory.afterPropertiesSet();
          OPENED.push(factory::destroy);
          CLIENTS.put(name, new StringRedisTemplate(factory));
        });
    Map.of("Spring Jedis", new JedisConnectionFactory(one, patient),
        "Spring Jedis cluster", new JedisConnectionFactory(many, patient)).forEach((name, factory) -> {
          factory.afterPropertiesSet();
          OPENED.push(factory::destroy);
          CLIENTS.put(name, factory);
        });
    CLIENTS.put("Spring Redisson", new RedissonConnectionFactory((RedissonClient) CLIENTS.get("Redisson")));
  }

  @AfterAll
  static void stop() throws Exception {
    for (AutoCloseable resource : OPENED) {
      resource.close();
    }
  }

  static Set<String> clients() {
    return CLIENTS.keySet();
  }

  private static Redis serverOf(String client) {
    return client.endsWith("cluster") ? first : plain;
  }

  private static Lease acquire(String client, String name) throws InterruptedException {
    Client locks = client.endsWith("cluster") ? clusterLocks : plainLocks;
    return locks.lock(name).ttl(Duration.ofMinutes(10)).acquire(Redis.HANG_LIMIT);
  }

  @ParameterizedTest
  @MethodSource("clients")
  void onlyTheHolderWrites(String client) throws Exception {
    Object redis = CLIENTS.get(client);
    serverOf(client).cli("script", "flush");
    String key = "{" + client + "}:";
    Lease lease = acquire(client, client);
    Fenced data = Fencelock.fenced(redis, lease);
    assertThat(data.run(List.of("SET", key + "n", 5), List.of("INCR", key + "n"), List.of("GET", key + "none")))
        .containsExactly("OK", 6L, null);
    assertThat(data.run(List.of("SADD", key + "s", "ä"), List.of("SSCAN", key + "s", 0),
        List.of("SMEMBERS", key + "none"), List.of("MGET", key + "none", key + "n")))
        .containsExactly(1L, List.of("0", List.of("ä")), List.of(), Arrays.asList(null, "6"));
    byte[] bytes = {0, -1, '\r', '\n'};
    assertThat(data.binary().run(List.of("SET", key + "b", bytes), List.of("GET", key + "b")))
        .containsExactly(new byte[] {'O', 'K'}, bytes);
    assertThatThrownBy(() -> data.run(List.of("INCR", key + "s"), List.of("INCR", key + "n")))
        .isInstanceOfSatisfying(BackendException.class, failed -> assertThat(failed.getReplies()).endsWith(7L))
        .hasMessageContaining("WRONGTYPE");
    lease.close();
    assertThatThrownBy(() -> data.run(List.of("DEL", key + "n"))).isInstanceOf(NotHeldException.class);
    assertThatThrownBy(() -> Fencelock.fenced(redis, client, lease.getFence()).run(List.of("DEL", key + "n")))
        .isInstanceOf(LockLostException.class);
    assertThat(serverOf(client).cli("get", key + "n")).isEqualTo("7");
  }

  @ParameterizedTest
  @MethodSource("clients")
  void commandsAreNotRepeatedAfterALostReply(String client) {
    String key = "{lost " + client + "}:";
    Fenced data = Fencelock.fenced(CLIENTS.get(client), "a", 1).mark(key + "mark");
    data.run(List.of("SETRANGE", key + "large", 3_000_000, "x"));
    assertThatThrownBy(() -> data.run(List.of("INCR", key + "n"), List.of("GET", key + "large")))
        .isNotInstanceOf(FencelockException.class)
        .matches(failed -> failed instanceof DataAccessException == client.startsWith("Spring"));
    assertThat(data.run(List.of("GET", key + "n"))).containsExactly("1");
  }

  @Test
  void clusterClientsFollowASlotThatHasMoved() {
    List<String> names = clients().stream().filter(name -> name.endsWith("cluster")).toList();
    names.forEach(name -> Fencelock.fenced(CLIENTS.get(name), "a", 1).mark("connected").run());
    String slot = first.cli("cluster", "keyslot", "moved");
    String target = second.cli("cluster", "myid");
    second.cli("cluster", "setslot", slot, "importing", first.cli("cluster", "myid"));
    second.cli("cluster", "setslot", slot, "node", target);
    first.cli("cluster", "setslot", slot, "node", target);
    names.forEach(name -> Fencelock.fenced(CLIENTS.get(name), "a", 1).mark("moved").run(List.of("INCR", "{moved}n")));
    assertThat(second.cli("get", "{moved}n")).isEqualTo("" + names.size());
  }

  private static void isRefused(Object redis, String advice) {
    assertThatThrownBy(() -> Fencelock.fenced(redis, "a", 1).mark("refused").run(List.of("SET", "refused:n", 1)))
        .isInstanceOf(InvalidArgumentException.class).hasMessageContaining(advice);
  }

  @Test
  void transactionsAndClientsThatChangeKeysAreRefused() {
    HostAndPort address = new HostAndPort(HOST, plain.port);
    try (UnifiedJedis prefixed = Version.pooledJedis(address, jedis(), "shop:");
        Jedis one = new Jedis(address, jedis().build());
        RedisClient lettuce = RedisClient.create("redis://" + plain.address())) {
      isRefused(prefixed, "whole keys");
      isRefused(one.pipelined(), "pipeline");
      isRefused(lettuce, "a connection of Lettuce");
      var connection = lettuce.connect();
      connection.sync().multi();
      isRefused(connection, "transaction");
    }
    Config mapped = singleRedisson();
    Version.mapNames(mapped);
    isRefused(redisson(mapped), "whole keys");
    isRefused(new RedisTemplate<>(), "serializer");
    isRefused(null, "pass a client");
    StringRedisTemplate template = (StringRedisTemplate) CLIENTS.get("Spring Lettuce");
    template.executePipelined(new SessionCallback<Object>() {
      @Override
      public <K, V> Object execute(RedisOperations<K, V> operations) {
        isRefused(template, "pipeline");
        return null;
      }
    });
    assertThat(plain.cli("exists", "refused", "refused:n")).isEqualTo("0");
  }

  @Test
  void aLongNameWorksAndBadWordsAreRefused() throws Exception {
    try (Lease lease = acquire("Jedis pool", "n".repeat(500))) {
      Fenced data = Fencelock.fenced(CLIENTS.get("Jedis pool"), lease);
      assertThat(data.run(List.of("INCRBYFLOAT", "float", 1.5))).containsExactly("1.5");
      for (List<?> command : List.of(List.of(), List.of("SET", "a", true), List.of("BLPOP", "a", 0))) {
        assertThatThrownBy(() -> data.run(command)).isInstanceOf(InvalidArgumentException.class);
      }
      assertThatThrownBy(() -> data.mark("").run()).isInstanceOf(InvalidArgumentException.class);
    }
  }
}
