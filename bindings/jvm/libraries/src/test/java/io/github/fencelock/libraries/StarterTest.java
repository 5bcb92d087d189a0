package io.github.fencelock.libraries;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import com.zaxxer.hikari.HikariDataSource;
import io.github.fencelock.Client;
import io.github.fencelock.ClosedException;
import io.github.fencelock.DeniedException;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import io.github.fencelock.micrometer.FencelockTracing;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import io.github.fencelock.spring.integration.AbstractFencelockLockRegistry;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.tracing.Tracer;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.function.UnaryOperator;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.postgresql.ds.PGSimpleDataSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.core.io.ClassPathResource;
import org.springframework.integration.support.locks.DefaultLockRegistry;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.UserCredentialsDataSourceAdapter;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;

/** The starter in a service with all of Boot's configurations, and alone. */
class StarterTest {
  private static final long LIMIT_S = Redis.HANG_LIMIT.toSeconds();

  @EnableAutoConfiguration
  static class Service {}

  @TempDir Path folder;
  private Redis redis;
  private ApplicationContextRunner service;
  private final ApplicationContextRunner alone =
      new ApplicationContextRunner().withConfiguration(AutoConfigurations.of(FencelockAutoConfiguration.class));

  @BeforeEach
  void start() throws Exception {
    redis = new Redis(folder);
    service = new ApplicationContextRunner().withUserConfiguration(Service.class).withPropertyValues(
        "spring.data.redis.host=" + Redis.HOST, "spring.data.redis.port=" + redis.port, "spring.data.redis.database=2",
        "fencelock.shutdown-grace=0s");
  }

  @AfterEach
  void stop() {
    redis.close();
  }

  @Test
  void allBeansUseTheServerOfSpringData() {
    service.withPropertyValues("fencelock.prefix=eu:", "fencelock.lock-registry.key=shop").run(context -> {
      context.getBean(LockRegistry.class).obtain("a").lock();
      var job = new LockConfiguration(Instant.now(), "report", Duration.ofMinutes(5), Duration.ZERO);
      assertThat(context.getBean(LockProvider.class).lock(job)).isPresent();
      assertThat(redis.cli("-n", "2", "exists", "eu:shop:a", "eu:job-lock:default:report")).isEqualTo("2");
      assertThat(Long.parseLong(redis.cli("-n", "2", "ttl", "eu:job-lock:default:report"))).isBetween(200L, 300L);
      MeterRegistry meters = context.getBean(MeterRegistry.class);
      await().atMost(Redis.HANG_LIMIT).until(() -> meters.find("fencelock.acquires").counter() != null);
      assertThat(Version.health(context)).isEqualTo("UP");
      redis.close();
      assertThat(Version.health(context)).isEqualTo("DOWN");
    });
  }

  @Test
  void theParametersThatSpringDataDropsAreRefused() {
    String url = "spring.data.redis.url=redis://" + redis.address() + "/0?timeout=5s&db=0&prefix=eu:";
    service.withPropertyValues(url + "&min_replicas=1").run(context -> assertThat(context).getFailure()
        .hasStackTraceContaining("[prefix, min_replicas]").hasStackTraceContaining("set fencelock.url="));
    service.withPropertyValues(url, "fencelock.prefix=eu:").run(context -> assertThat(context).hasNotFailed());
    service.withPropertyValues(url, "fencelock.url=${spring.data.redis.url}").run(context -> {
      context.getBean(LockRegistry.class).obtain("a").lock();
      assertThat(redis.cli("exists", "eu:locks:a")).isEqualTo("1");
    });
  }

  @Test
  void theEnvironmentVariableWins() {
    var variables = new SystemEnvironmentPropertySource(
        "test-systemEnvironment", Map.of("FENCELOCK_URL", "redis://" + redis.address() + "/7"));
    service.withInitializer(context -> context.getEnvironment().getPropertySources().addLast(variables))
        .run(context -> {
          context.getBean(LockRegistry.class).obtain("a").lock();
          assertThat(redis.cli("-n", "7", "exists", "locks:a")).isEqualTo("1");
        });
  }

  @Test
  void theSslBundleOfSpringDataIsUsedWithEitherClient() throws Exception {
    Certificates files = Certificates.make(folder);
    String bundle = "spring.ssl.bundle.pem.redis.";
    try (Redis secure = files.server(folder)) {
      for (String library : new String[] {"lettuce", "jedis"}) {
        service.withPropertyValues(
            "spring.data.redis.port=" + secure.port, "spring.data.redis.client-type=" + library,
            "spring.data.redis.ssl.bundle=redis", bundle + "truststore.certificate=file:" + files.ca(),
            bundle + "keystore.certificate=file:" + files.cert(), bundle + "keystore.private-key=file:" + files.key()
        ).run(context -> assertThat(Version.health(context)).isEqualTo("UP"));
      }
    }
  }

  @Test
  void beansOfTheServiceWin() {
    alone.withBean(Client.class, () -> Fencelock.shared("memory:")).withBean(DefaultLockRegistry.class)
        .withBean(LockProvider.class, () -> job -> Optional.empty())
        .withPropertyValues("management.health.fencelock.enabled=false")
        .run(context -> assertThat(context).hasSingleBean(Client.class).hasSingleBean(LockProvider.class)
            .doesNotHaveBean(AbstractFencelockLockRegistry.class).doesNotHaveBean("fencelockHealthIndicator"));
    alone.withPropertyValues("fencelock.enabled=false")
        .run(context -> assertThat(context).doesNotHaveBean(Client.class));
  }

  @Test
  void spansNeedATracer() {
    var traced = alone.withPropertyValues("fencelock.url=memory:");
    traced.run(context -> assertThat(context.getBeanProvider(FencelockTracing.class).getIfAvailable()).isNull());
    traced.withBean(Tracer.class, () -> Tracer.NOOP)
        .run(context -> assertThat(context.getBeanProvider(FencelockTracing.class).getIfAvailable()).isNotNull());
  }

  @Test
  void librariesThatAreMissingGetNoBeans() {
    var without = new FilteredClassLoader("net.javacrumbs", "org.springframework.integration", "io.micrometer",
        "org.springframework.boot.actuate", "org.springframework.boot.health", "org.springframework.transaction");
    alone.withClassLoader(without).withPropertyValues("fencelock.url=memory:").run(context ->
        assertThat(context.getBeanDefinitionNames()).filteredOn(name -> name.matches("fencelock\\w+"))
            .containsExactlyInAnyOrder(
                "fencelockClient", "fencelockManagedClient", "fencelockLockedAdvisor", "fencelockLifecycleCheck"));
  }

  @Test
  void aServiceNeedsAnAddressButNoServerToStart() {
    alone.withBean(DataSource.class, () -> new DriverManagerDataSource())
        .run(context -> assertThat(context).getFailure().hasMessageContaining("from a primary DataSource"));
    alone.run(context -> assertThat(context).getFailure().hasMessageContaining("set fencelock.url"));
    redis.close();
    var down = alone.withPropertyValues("fencelock.url=redis://" + redis.address());
    down.run(context -> assertThat(context).hasNotFailed());
    down.withPropertyValues("fencelock.lazy=false").run(context -> assertThat(context).hasFailed());
  }

  @Test
  void withoutRedisTheLoginOfTheDataSourceIsUsed() throws Exception {
    try (ServerSocket database = new ServerSocket(0, 5, InetAddress.getByName(Redis.HOST))) {
      database.setSoTimeout((int) Redis.HANG_LIMIT.toMillis());
      String url = "jdbc:postgresql://" + Redis.HOST + ":" + database.getLocalPort() + "/shop";
      var settings = alone.withPropertyValues("spring.datasource.url=" + url, "spring.datasource.username=a+b",
          "spring.datasource.password=" + Redis.PASSWORD, "fencelock.lazy=false",
          "spring.datasource.hikari.data-source-properties.sslmode=disable");
      for (var runner : List.of(settings, service.withPropertyValues("fencelock.url=${spring.datasource.url}",
          "spring.datasource.url=" + url + "?sslmode=disable&user=a%2Bb", "spring.datasource.username=other",
          "spring.datasource.password=" + Redis.PASSWORD, "fencelock.lazy=false"))) {
        assertLogsInToShop(runner, database);
      }
    }
    alone.withPropertyValues("spring.datasource.url=jdbc:mysql://" + Redis.HOST + "/shop")
        .run(context -> assertThat(context).getFailure().hasMessageContaining("set fencelock.url"));
  }

  static class MigratingUnderALock {
    @Bean
    DataSource database(Client client) {
      return new DriverManagerDataSource();
    }
  }

  @Test
  void theBeansOfTheServiceOverrideItsPropertiesForTheDatabase() throws Exception {
    try (ServerSocket database = new ServerSocket(0, 5, InetAddress.getByName(Redis.HOST))) {
      database.setSoTimeout((int) Redis.HANG_LIMIT.toMillis());
      String server = "jdbc:postgresql://" + Redis.HOST + ":" + database.getLocalPort();
      String url = server + "/shop?sslmode=disable";
      String[] unused = {"spring.datasource.url=" + server + "/unused?sslmode=disable", "fencelock.lazy=false",
          "spring.datasource.username=unused", "spring.datasource.password=unused"};
      var pool = new HikariDataSource();
      pool.setJdbcUrl(server + "/shop");
      pool.setUsername("a+b");
      pool.setPassword(Redis.PASSWORD);
      pool.addDataSourceProperty("sslmode", "disable");
      var simple = new PGSimpleDataSource();
      simple.setUrl(url);
      simple.setUser("a+b");
      simple.setPassword(Redis.PASSWORD);
      var plain = new DriverManagerDataSource(url, "a+b", Redis.PASSWORD);
      var adapter = new UserCredentialsDataSourceAdapter();
      adapter.setTargetDataSource(new DriverManagerDataSource(url, "unused", "unused"));
      adapter.setUsername("a+b");
      adapter.setPassword(Redis.PASSWORD);
      var base = alone.withPropertyValues(unused);
      for (DataSource source : List.of(pool, simple, plain, adapter, new LazyConnectionDataSourceProxy(pool),
          (DataSource) new ProxyFactory(plain).getProxy())) {
        assertLogsInToShop(base.withBean("other", DataSource.class, () -> new DriverManagerDataSource(server + "/b"))
            .withBean("main", DataSource.class, () -> source, bean -> bean.setPrimary(true)), database);
      }
      for (var runner : List.of(
          base,
          base.withUserConfiguration(MigratingUnderALock.class),
          base.withPropertyValues("fencelock.url=" + url),
          service.withPropertyValues(unused).withPropertyValues("fencelock.url=${spring.datasource.url}"))) {
        assertLogsInToShop(runner.withBean(Details.class, () -> new Details(url, "a+b", Redis.PASSWORD)), database);
      }
    }
  }

  private static void assertLogsInToShop(ApplicationContextRunner runner, ServerSocket database) throws Exception {
    FutureTask<String> login = new FutureTask<>(() -> readLogin(database));
    new Thread(login).start();
    runner.run(context -> assertThat(context).getFailure().hasRootCauseInstanceOf(DeniedException.class));
    assertThat(login.get(LIMIT_S, SECONDS)).contains("user\0a+b\0", "database\0shop\0").endsWith(Redis.PASSWORD + "\0");
  }

  /** Acts as a PostgreSQL that refuses a login. Returns the client's startup message and password. */
  private static String readLogin(ServerSocket database) throws IOException {
    try (Socket client = database.accept()) {
      client.setSoTimeout(database.getSoTimeout());
      var in = new DataInputStream(client.getInputStream());
      var out = new DataOutputStream(client.getOutputStream());
      String startup = new String(in.readNBytes(in.readInt() - 4), UTF_8);
      out.write(new byte[] {'R', 0, 0, 0, 8, 0, 0, 0, 3});
      in.readByte();
      String password = new String(in.readNBytes(in.readInt() - 4), UTF_8);
      String refusal = "SFATAL\0C28P01\0Mpassword authentication failed\0\0";
      out.write('E');
      out.writeInt(4 + refusal.length());
      out.writeBytes(refusal);
      return startup + password;
    }
  }

  @Test
  void redisIsPreferredToTheDataSource() {
    service.withPropertyValues("spring.datasource.url=jdbc:postgresql://" + Redis.HOST + ":" + Redis.freePort() + "/a")
        .run(context -> assertThat(Version.health(context)).isEqualTo("UP"));
  }

  @Test
  void executorsEndBeforeTheClient() {
    executorsEndFirst(runner -> runner.withPropertyValues("fencelock.url=memory:"));
  }

  @Test
  void executorsEndBeforeTheServicesOwnClient() throws Exception {
    Client own = Fencelock.connect("memory:");
    executorsEndFirst(runner -> runner.withBean(Client.class, () -> own));
  }

  private void executorsEndFirst(UnaryOperator<ApplicationContextRunner> addClient) {
    CountDownLatch stopping = new CountDownLatch(1);
    ThreadPoolTaskExecutor executor = new ThreadPoolTaskExecutor() {
      @Override
      public void shutdown() {
        stopping.countDown();
        super.shutdown();
      }
    };
    executor.setWaitForTasksToCompleteOnShutdown(true);
    executor.setAwaitTerminationSeconds(120);
    addClient.apply(alone.withBean(ThreadPoolTaskExecutor.class, () -> executor))
        .run(context -> {
          Client client = context.getBean(Client.class);
          Future<Void> late = executor.submit(() -> {
            stopping.await();
            client.lock("a").acquire(Redis.HANG_LIMIT).close();
            return null;
          });
          context.close();
          late.get(LIMIT_S, SECONDS);
          assertThatThrownBy(() -> client.lock("a").tryAcquire()).isInstanceOf(ClosedException.class);
        });
  }

  @Test
  void otherWorkGetsTheGracePeriod() {
    alone.withPropertyValues("fencelock.url=memory:", "fencelock.shutdown-grace=5m").run(context -> {
      Client client = context.getBean(Client.class);
      FutureTask<Void> stopping = new FutureTask<>(context::close, null);
      try (Lease lease = client.lock("a").ttl(Duration.ofMinutes(5)).acquire(Redis.HANG_LIMIT)) {
        new Thread(stopping).start();
        await().atMost(Redis.HANG_LIMIT).untilAsserted(() ->
            assertThatThrownBy(() -> client.lock("a").tryAcquire()).isInstanceOf(ClosedException.class));
        lease.check();
      }
      stopping.get(LIMIT_S, SECONDS);
    });
  }

  @Test
  void editorsFindTheProperties() throws Exception {
    var jar = FencelockAutoConfiguration.class.getProtectionDomain().getCodeSource().getLocation();
    try (var loader = new java.net.URLClassLoader(new java.net.URL[] {jar}, null)) {
      byte[] text =
          new ClassPathResource("META-INF/spring-configuration-metadata.json", loader).getContentAsByteArray();
      assertThat(new String(text))
          .contains("fencelock.lock-registry.expire-after", "Default 5 s.", "fencelock.enabled");
    }
  }
}
