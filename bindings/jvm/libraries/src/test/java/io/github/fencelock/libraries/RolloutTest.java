package io.github.fencelock.libraries;

import static java.util.concurrent.TimeUnit.DAYS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.awaitility.Awaitility.await;

import io.github.fencelock.Client;
import io.github.fencelock.ClosedException;
import io.github.fencelock.DeniedException;
import io.github.fencelock.Fencelock;
import io.github.fencelock.FencelockException;
import io.github.fencelock.ThreadLock;
import io.github.fencelock.ThreadReadWriteLock;
import io.github.fencelock.UnavailableException;
import io.github.fencelock.shedlock.FencelockLockProvider;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.ConcurrentModificationException;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.data.redis.RedisConnectionFailureException;
import org.springframework.data.redis.connection.RedisConnection;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.scheduling.concurrent.SimpleAsyncTaskScheduler;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests the drop-ins together with the libraries that they replace, on one server. */
class RolloutTest {
  private Redis redis;
  private LettuceConnectionFactory factory;

  @BeforeEach
  void start(@TempDir Path folder) throws Exception {
    redis = new Redis(folder);
    factory = new LettuceConnectionFactory(Redis.HOST, redis.port);
    factory.start();
  }

  @AfterEach
  void stop() {
    factory.destroy();
    redis.close();
  }

  private long secondsOf(String key) {
    return Long.parseLong(redis.cli("ttl", key));
  }

  private static void excludes(Lock first, Lock second) {
    first.lock();
    assertThat(second.tryLock()).isFalse();
    first.unlock();
    assertThat(second.tryLock()).isTrue();
    second.unlock();
  }

  @Test
  void registriesExcludeEachOther() {
    RedisLockRegistry old = new RedisLockRegistry(factory, "shop");
    for (var ours : List.of(Version.registry(factory), Version.registry(factory, Duration.ofMinutes(5)))) {
      excludes(old.obtain("a"), ours.obtain("a"));
      excludes(ours.obtain("a"), old.obtain("a"));
      excludes(ours.obtain("a"), Version.registry(factory).obtain("a"));
    }
    old.destroy();
  }

  private static LockConfiguration jobOfFiveMinutes() {
    return new LockConfiguration(Instant.now(), "job", Duration.ofMinutes(5), Duration.ZERO);
  }

  private static void isRefused(Runnable lockAndUnlock) {
    assertThatThrownBy(lockAndUnlock::run).hasMessageContaining("does not write its keys");
  }

  @Test
  void aCheckThatFailsOrIsSlowLetsNoLockPass() {
    factory.setShareNativeConnection(false);
    AtomicInteger calls = new AtomicInteger();
    Lock lock = Version.registry(new StringRedisTemplate(factory) {
      @Override
      protected RedisConnection preProcessConnection(RedisConnection connection, boolean isExisting) {
        int call = calls.incrementAndGet();
        if (call <= 4) {
          throw new RedisConnectionFailureException("the pool is exhausted");
        }
        if (call == 5) {
          redis.cli("client", "pause", "3000", "write");
        }
        connection.select(3);
        return super.preProcessConnection(connection, isExisting);
      }
    }).obtain("a");
    for (int attempt = 0; attempt < 4; attempt++) {
      assertThatThrownBy(lock::tryLock).isInstanceOf(CannotAcquireLockException.class).hasMessageContaining("pool");
    }
    isRefused(lock::tryLock);
  }

  @Test
  void aClientThatMayNotWriteTheProbeLocksUntilItMoves() {
    redis.cli("acl", "setuser", "default", "resetkeys", "~shop:a", "~{shop:a}*", "~shop:a:fl:[^p]*");
    Lock lock = Version.registry(factory).obtain("a");
    lock.lock();
    lock.unlock();
    factory.stop();
    factory.getStandaloneConfiguration().setDatabase(3);
    factory.start();
    isRefused(lock::lock);
  }

  @Test
  void aTemplateInATransactionIsChecked() {
    StringRedisTemplate template = new StringRedisTemplate(factory);
    template.setEnableTransactionSupport(true);
    var provider = new FencelockLockProvider(template);
    // A running factory stays in its database. Only an answered probe can show that, and let the job run.
    factory.getStandaloneConfiguration().setDatabase(3);
    new TransactionTemplate(new DataSourceTransactionManager(new DriverManagerDataSource("jdbc:h2:mem:")))
        .executeWithoutResult(status -> provider.lock(jobOfFiveMinutes()).orElseThrow().unlock());
  }

  @Test
  void aTemplateThatSelectsADatabaseIsRefused() {
    factory.setShareNativeConnection(false);
    var provider = new FencelockLockProvider(new StringRedisTemplate(factory) {
      @Override
      protected RedisConnection preProcessConnection(RedisConnection connection, boolean isExisting) {
        connection.select(3);
        return super.preProcessConnection(connection, isExisting);
      }
    });
    isRefused(() -> provider.lock(jobOfFiveMinutes()).orElseThrow().unlock());
  }

  @Test
  void aFactoryThatHasChangedItsDatabaseIsRefused() {
    Lock lock = Version.registry(factory).obtain("a");
    var provider = new FencelockLockProvider(factory);
    List<Runnable> uses = List.of(() -> {
      lock.lock();
      lock.unlock();
    }, () -> provider.lock(jobOfFiveMinutes()).orElseThrow().unlock());
    uses.forEach(Runnable::run);
    factory.stop();
    factory.getStandaloneConfiguration().setDatabase(3);
    factory.start();
    uses.forEach(RolloutTest::isRefused);
  }

  @Test
  void aRegistryThrowsTheSameExceptionsAsSpring() throws Exception {
    var registry = Version.registry(factory, Duration.ofMinutes(5));
    assertThatThrownBy(() -> registry.obtain(17)).isInstanceOf(IllegalArgumentException.class);
    assertThatThrownBy(registry.obtain("a")::unlock).isInstanceOf(IllegalStateException.class);
    assertThatThrownBy(() -> registry.renewLock("a")).isInstanceOf(IllegalStateException.class);
    long fence = registry.executeLocked("a", () -> registry.getFence("a"));
    registry.obtain("a").lock();
    assertThat(registry.getFence("a")).isGreaterThan(fence);
    redis.cli("del", "shop:a");
    assertThatThrownBy(registry.obtain("a")::unlock).isInstanceOf(ConcurrentModificationException.class);
    redis.close();
    assertThatThrownBy(registry.obtain("a")::tryLock).isInstanceOf(CannotAcquireLockException.class);
  }

  private List<String> messagesOf(Lock lock, Runnable renew) {
    List<String> messages = new ArrayList<>();
    messages.add(catchThrowable(lock::unlock).getMessage());
    messages.add(catchThrowable(lock::newCondition).getMessage());
    messages.add(catchThrowable(renew::run).getMessage());
    lock.lock();
    redis.cli("del", "shop:a");
    messages.add(catchThrowable(renew::run).getMessage());
    messages.add(catchThrowable(lock::unlock).getMessage());
    redis.cli("config", "set", "maxmemory", "1");
    messages.add(catchThrowable(lock::tryLock).getMessage());
    redis.cli("config", "set", "maxmemory", "0");
    return messages;
  }

  @Test
  void theMessagesOfARegistryBeginWithThoseOfSpring() {
    RedisLockRegistry old = new RedisLockRegistry(factory, "shop");
    var ours = Version.registry(factory, Duration.ofMinutes(5));
    List<String> expected = messagesOf(old.obtain("a"), () -> old.renewLock("a"));
    assertThat(messagesOf(ours.obtain("a"), () -> ours.renewLock("a")))
        .zipSatisfy(expected, (message, original) -> assertThat(message).startsWith(original));
    old.destroy();
  }

  @Test
  void otherThreadsOfARegistryStayOutUntilTheUnlock() {
    var registry = Version.registry(factory, Duration.ofMinutes(5));
    Lock lock = registry.obtain("a");
    lock.lock();
    redis.cli("del", "shop:a");
    assertThat(CompletableFuture.supplyAsync(registry.obtain("a")::tryLock).join())
        .as("[broken promise] a second thread has entered").isFalse();
    assertThatThrownBy(lock::unlock).isInstanceOf(ConcurrentModificationException.class);
    assertThat(CompletableFuture.supplyAsync(registry.obtain("a")::tryLock).join()).isTrue();
  }

  @Test
  void lockingAgainNoticesAKeyThatHasVanished() {
    for (var registry : List.of(Version.registry(factory), Version.registry(factory, Duration.ofMinutes(5)))) {
      Lock lock = registry.obtain("a");
      lock.lock();
      redis.cli("set", "shop:a", "another");
      assertThatThrownBy(lock::tryLock).isInstanceOf(CannotAcquireLockException.class);
      redis.cli("del", "shop:a");
      excludes(lock, Version.registry(factory).obtain("a"));
      assertThatThrownBy(lock::unlock).isInstanceOf(ConcurrentModificationException.class);
      assertThatThrownBy(lock::unlock).isInstanceOf(IllegalStateException.class);
    }
  }

  @Test
  void theMessageOfAFailedUnlockBeginsAsInRedisson() {
    String original = "attempt to unlock lock, not locked by current thread";
    ThreadLock lock = Fencelock.shared(factory).lock("a").reentrant();
    assertThatThrownBy(lock::unlock).hasMessageStartingWith(original);
    lock.lock();
    redis.cli("del", "a");
    assertThatThrownBy(lock::unlock).hasMessageStartingWith(original);
  }

  @Test
  void isHeldByCurrentThreadAsksTheServer() {
    ThreadLock lock = Fencelock.shared(factory).lock("a").ttl(Duration.ofHours(1)).reentrant();
    for (long leaseTime : new long[] {0, 10}) {
      lock.lock(leaseTime, MINUTES);
      assertThat(lock.isHeldByCurrentThread()).isTrue();
      redis.cli("del", "a");
      assertThat(lock.isHeldByCurrentThread()).isFalse();
    }
    lock.lock();
    redis.close();
    assertThat(lock.isHeldByCurrentThread()).as("a guarded unlock must still end the renewal").isTrue();
  }

  @Test
  void aLeaseTimeMayBeLongAndIsResetAsInRedisson() {
    ThreadLock lock = Fencelock.shared(factory).lock("a").reentrant();
    lock.lock(30, DAYS);
    assertThat(secondsOf("a")).isGreaterThan(DAYS.toSeconds(29));
    lock.lock(2, MINUTES);
    assertThat(secondsOf("a")).isBetween(1L, 120L);
    ThreadReadWriteLock both = Fencelock.shared(factory).lock("b").reentrantReadWrite();
    both.writeLock().lock(30, MINUTES);
    both.writeLock().lock(1, MINUTES);
    both.readLock().lock(1, MINUTES);
    assertThat(secondsOf("b")).isGreaterThan(1000);
  }

  @Test
  void anyThreadRenewsALockThatExpires() {
    var registry = Version.registry(factory, Duration.ofMinutes(5));
    registry.obtain("a").lock();
    redis.cli("expire", "shop:a", "100");
    CompletableFuture.runAsync(() -> registry.renewLock("a")).join();
    assertThat(secondsOf("shop:a")).isGreaterThan(100);
  }

  @Test
  void aLockExpiresUnlessThereIsAScheduler() {
    var renewing = Version.registry(factory, Duration.ofSeconds(4));
    renewing.setRenewalTaskScheduler(new SimpleAsyncTaskScheduler());
    renewing.obtain("renewed").lock();
    Version.registry(factory, Duration.ofSeconds(5)).obtain("expiring").lock();
    await().atMost(Redis.HANG_LIMIT).until(() -> secondsOf("shop:expiring") == -2);
    renewing.obtain("renewed").unlock();
  }

  @Test
  void theLockOfAnEndedThreadExpiresAndThatOfALivingOneStays() throws Exception {
    var registry = Version.registry(factory, Duration.ofSeconds(4));
    registry.setRenewalTaskScheduler(new SimpleAsyncTaskScheduler());
    registry.obtain("living").lock();
    assertThat(CompletableFuture.supplyAsync(registry.obtain("ended")::tryLock, work -> new Thread(work).start()).get())
        .isTrue();
    await().atMost(Redis.HANG_LIMIT).pollInterval(Duration.ofSeconds(1)).until(() -> {
      System.gc();
      return secondsOf("shop:ended") == -2;
    });
    CompletableFuture.runAsync(() -> registry.renewLock("living")).join();
    registry.obtain("living").unlock();
  }

  @Test
  void aLeaderLearnsOfItsLossAndAnotherFollows() throws Exception {
    for (var registry : List.of(Version.registry(factory), Version.registry(factory, Duration.ofMinutes(5)))) {
      BlockingQueue<String> events = new LinkedBlockingQueue<>();
      LockRegistryLeaderInitiator ours =
          new LockRegistryLeaderInitiator(registry, new DefaultCandidate("ours", "role") {
            @Override
            public void onGranted(Context context) {
              events.add("granted");
            }

            @Override
            public void onRevoked(Context context) {
              events.add("revoked");
            }
          });
      var old = new LockRegistryLeaderInitiator(
          new RedisLockRegistry(factory, "shop"), new DefaultCandidate("old", "role"));
      ours.start();
      assertThat(events.take()).isEqualTo("granted");
      Fencelock.shared(factory).forceRelease("shop:role");
      assertThat(List.of(events.take(), events.take())).containsExactly("revoked", "granted");
      old.start();
      assertThat(new RedisLockRegistry(factory, "shop").obtain("role").tryLock()).isFalse();
      ours.stop();
      await().atMost(Redis.HANG_LIMIT).until(() -> old.getContext().isLeader());
      old.stop();
      redis.cli("del", "shop:role");
    }
  }

  private static LockConfiguration job(String name, Duration atLeast) {
    return new LockConfiguration(Instant.now(), name, Duration.ofMinutes(30), atLeast);
  }

  private static void excludes(LockProvider first, LockProvider second, String name) {
    SimpleLock running = first.lock(job(name, Duration.ZERO)).orElseThrow();
    assertThat(second.lock(job(name, Duration.ZERO))).isEmpty();
    running.unlock();
    second.lock(job(name, Duration.ofMinutes(10))).orElseThrow().unlock();
    assertThat(first.lock(job(name, Duration.ZERO))).isEmpty();
  }

  @Test
  void providersExcludeEachOtherAlsoForLockAtLeastFor() {
    try (var ours = new FencelockLockProvider(factory);
        var staged = new FencelockLockProvider(factory, "test", "jobs")) {
      excludes(new RedisLockProvider(factory), ours, "a");
      assertThat(secondsOf("job-lock:default:a")).isBetween(400L, 600L);
      excludes(ours, new RedisLockProvider(factory), "b");
      excludes(new RedisLockProvider(factory, "test", "jobs"), staged, "a");
    }
  }

  @Test
  void aShortLockAtLeastForOutlivesTheService() throws Exception {
    try (Client client = Fencelock.connect(factory)) {
      var ours = new FencelockLockProvider(client, "default", "job-lock", Duration.ofMinutes(10));
      ours.lock(job("finished", Duration.ofMinutes(3))).orElseThrow().unlock();
      SimpleLock running = ours.lock(job("running", Duration.ofMinutes(3))).orElseThrow();
      ours.close();
      running.unlock();
    }
    assertThat(new RedisLockProvider(factory).lock(job("finished", Duration.ZERO))).isEmpty();
    assertThat(new RedisLockProvider(factory).lock(job("running", Duration.ZERO))).isEmpty();
    assertThat(List.of(secondsOf("job-lock:default:finished"), secondsOf("job-lock:default:running")))
        .allMatch(seconds -> seconds <= 180);
  }

  @Test
  void aJobExtendsAndEndsWhileItsClientCloses() throws Exception {
    extendsAndEndsWhileClosing(null);
    redis.cli("flushall");
    extendsAndEndsWhileClosing(Duration.ofHours(1));
  }

  private void extendsAndEndsWhileClosing(Duration ttl) throws Exception {
    Client client = Fencelock.connect(factory);
    var ours = new FencelockLockProvider(client, ttl);
    SimpleLock running = ours.lock(job("a", Duration.ZERO)).orElseThrow();
    ours.close();
    CompletableFuture<Void> closed = CompletableFuture.runAsync(() -> client.close(Duration.ofMinutes(2)));
    await().atMost(Redis.HANG_LIMIT).untilAsserted(() ->
        assertThatThrownBy(() -> client.lock("job-lock:default:a").tryAcquire()).isInstanceOf(ClosedException.class));
    running.extend(Duration.ofHours(2), Duration.ofMinutes(3)).orElseThrow().unlock();
    closed.join();
    assertThat(secondsOf("job-lock:default:a")).isBetween(1L, 180L);
  }

  @Test
  void aLockAtLeastForOfDaysIsKept() {
    var weekly = new LockConfiguration(Instant.now(), "a", Duration.ofDays(6), Duration.ofDays(6));
    new FencelockLockProvider(factory).lock(weekly).orElseThrow().unlock();
    new FencelockLockProvider(factory, "renewed", "job-lock", Duration.ofHours(1)).lock(weekly).orElseThrow().unlock();
    assertThat(List.of("job-lock:default:a", "job-lock:renewed:a", "job-lock:renewed:a:lockAtLeastFor"))
        .allMatch(key -> secondsOf(key) > DAYS.toSeconds(5));
  }

  @Test
  void aJobMayKeepItsResultUnderItsOwnName() {
    var ours = new FencelockLockProvider(factory);
    SimpleLock running = ours.lock(job("rates", Duration.ZERO)).orElseThrow();
    assertThat(redis.cli("get", "rates")).isEmpty();
    redis.cli("set", "rates", "1.08", "ex", "86400");
    running.unlock();
    assertThat(ours.lock(job("rates", Duration.ZERO))).isPresent();
  }

  @Test
  void aClientThatMayOnlyUseItsJobsKeysRunsThem() throws Exception {
    redis.cli("acl", "setuser", "shop", "on", ">word", "&*", "+@all");
    redis.cli("acl", "setuser", "shop", "~job-lock:default:shop:*", "~{job-lock:default:shop:*");
    try (Client client = Fencelock.connect("redis://shop:word@" + redis.address())) {
      var limited = new FencelockLockProvider(client);
      excludes(limited, new FencelockLockProvider(client), "shop:a");
      assertThat(secondsOf("job-lock:default:shop:a")).isPositive();
      assertThatThrownBy(() -> limited.lock(job("other", Duration.ZERO))).isInstanceOf(DeniedException.class)
          .hasMessageContaining("job-lock:default:other");
    }
  }

  @Test
  void aJobKeepsItsLockWithoutItsHostAsLongAsWithShedLocksProvider() throws Exception {
    try (Client client = Fencelock.connect(factory)) {
      for (LockProvider provider : List.of(new RedisLockProvider(factory), new FencelockLockProvider(client))) {
        redis.cli("flushall");
        SimpleLock running = provider.lock(job("a", Duration.ZERO)).orElseThrow();
        assertThat(secondsOf("job-lock:default:a")).as("[broken promise] lockAtMostFor").isBetween(1700L, 1800L);
        running = running.extend(Duration.ofDays(3), Duration.ZERO).orElseThrow();
        assertThat(secondsOf("job-lock:default:a")).isGreaterThan(DAYS.toSeconds(2));
        running.extend(Duration.ofMinutes(10), Duration.ZERO).orElseThrow();
      }
    }
    assertThat(secondsOf("job-lock:default:a")).isBetween(501L, 600L);
  }

  @Test
  void aFullServerCausesTheTextOfShedLocksProvider() throws Exception {
    try (Client client = Fencelock.connect(factory)) {
      redis.cli("config", "set", "maxmemory", "1");
      Throwable original = catchThrowable(() -> new RedisLockProvider(factory).lock(job("a", Duration.ZERO)));
      assertThatThrownBy(() -> new FencelockLockProvider(client).lock(job("a", Duration.ZERO)))
          .hasMessageStartingWith(original.getMessage())
          .hasMessageContaining("OOM command not allowed when used memory > 'maxmemory'.")
          .isInstanceOfSatisfying(UnavailableException.class, ours -> assertThat(ours.isRetryable()).isTrue());
    }
  }

  @Test
  void redissonAndFencelockNeverHoldOneKeyTogether() {
    Config config = new Config();
    config.useSingleServer().setAddress("redis://" + redis.address()).setTimeout(60_000);
    RedissonClient redisson = Redisson.create(config);
    try {
      ThreadLock ours = Fencelock.shared(redisson).lock("a").reentrant();
      ours.lock();
      assertThatThrownBy(redisson.getLock("a")::tryLock).hasMessageContaining("WRONGTYPE");
      ours.unlock();
      redisson.getLock("a").lock();
      assertThatThrownBy(ours::tryLock).isInstanceOf(FencelockException.class);
    } finally {
      redisson.shutdown();
    }
  }

  @Test
  void aReaderWithALeaseTimeIsRenewedAndReleased() {
    ThreadReadWriteLock both = Fencelock.shared(factory).lock("a").reentrantReadWrite();
    both.readLock().lock(1, MINUTES);
    both.readLock().lock(10, MINUTES);
    assertThat(secondsOf("a")).isGreaterThan(400);
    both.readLock().unlock();
    both.readLock().unlock();
    assertThat(both.writeLock().tryLock()).isTrue();
    both.writeLock().unlock();
  }
}
