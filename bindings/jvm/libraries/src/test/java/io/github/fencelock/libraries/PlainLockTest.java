package io.github.fencelock.libraries;

import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import io.github.fencelock.AcquireTimeoutException;
import io.github.fencelock.Client;
import io.github.fencelock.ClosedException;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Lease;
import io.github.fencelock.Leases;
import io.github.fencelock.LockLostException;
import io.github.fencelock.NotHeldException;
import io.github.fencelock.ThreadLock;
import io.github.fencelock.WouldDeadlockException;
import io.github.fencelock.shedlock.FencelockLockProvider;
import java.nio.file.Path;
import java.sql.Connection;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.Lock;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;
import org.springframework.transaction.support.TransactionTemplate;

/** The plain API in transactions, without the starter. {@link ProgramsTest} has what all frameworks share. */
class PlainLockTest {
  private interface Work {
    void run(TransactionStatus status) throws Exception;
  }

  private final DataSourceTransactionManager manager =
      new DataSourceTransactionManager(new DriverManagerDataSource("jdbc:h2:mem:"));
  private Redis redis;
  private Client client;

  @BeforeEach
  void start(@TempDir Path folder) throws Exception {
    redis = new Redis(folder);
    client = Fencelock.connect("redis://" + redis.address());
  }

  @AfterEach
  void stop() {
    client.close();
    redis.close();
  }

  private void inTransaction(Work work) {
    new TransactionTemplate(manager).executeWithoutResult(status -> {
      try {
        work.run(status);
      } catch (RuntimeException failure) {
        throw failure;
      } catch (Exception failure) {
        throw new AssertionError(failure);
      }
    });
  }

  private List<String> taken() {
    return Stream.of("a", "b", "c").filter(name -> redis.cli("exists", name).equals("1")).toList();
  }

  @Test
  void futuresAndTriesShareTheKeptLease() {
    inTransaction(status -> {
      Lease lease = client.lock("a").acquireAsync().get();
      lease.releaseAsync().get();
      assertThat(client.lock("a").acquireAsync().get()).isSameAs(lease);
      lease.close();
      lease.close();
      client.lockAll("a", "b").tryAcquire().orElseThrow().releaseAsync().get();
      client.lock("b").tryAcquire().orElseThrow().close();
      assertThat(taken()).containsExactly("a", "b");
    });
    assertThat(taken()).isEmpty();
  }

  @Test
  void aSetKeepsOnlyItsMembersThatAskForIt() {
    inTransaction(status -> {
      Leases set = client.lockAll(client.lock("a"), client.lock("b").untilCommit(false), client.lock("c")).acquire();
      set.get(2).release();
      set.release();
      assertThatThrownBy(set::release).isInstanceOf(NotHeldException.class);
      set.close();
      assertThat(taken()).containsExactly("a", "c");
    });
    assertThat(taken()).isEmpty();
  }

  @Test
  void aSetThatFailsGivesItsLentLeasesBack() {
    redis.cli("set", "b", "another-holder");
    inTransaction(status -> {
      client.lock("a").acquire().close();
      assertThatThrownBy(() -> client.lockAll("a", "b").acquire(Duration.ofMillis(200)))
          .isInstanceOf(AcquireTimeoutException.class).hasMessageContaining("which keeps \"a\"");
    });
    assertThat(taken()).containsExactly("b");
  }

  @Test
  void aReentrantLockIsKeptAlsoWithALeaseTime() {
    inTransaction(status -> {
      for (int round = 0; round < 2; round++) {
        ThreadLock renewed = client.lock("a").reentrant();
        ThreadLock expiring = client.lock("b").reentrant();
        assertThat(renewed.tryLock() && expiring.tryLock(0, 5, MINUTES)).isTrue();
        renewed.unlock();
        expiring.unlock();
        assertThat(renewed.isHeldByCurrentThread()).isFalse();
        assertThat(taken()).containsExactly("a", "b");
      }
    });
    assertThat(taken()).isEmpty();
  }

  @Test
  void aLeaseTimeThatIsNotUnlockedOutlastsTheTransactionAndTheClient() {
    inTransaction(status -> {
      client.lock("a").reentrant().lock(5, MINUTES);
      client.lock("b").reentrant().lock(48, HOURS);
      client.lock("c").reentrant().lock(5, MINUTES);
    });
    client.lock("c").reentrant().unlock();
    client.close();
    assertThat(taken()).containsExactly("a", "b");
    assertThat(Long.parseLong(redis.cli("ttl", "b"))).isGreaterThan(HOURS.toSeconds(47));
  }

  @Test
  void theDefaultTimeoutEndsAReentrantLocksWaitButNoCampaign() throws Exception {
    redis.cli("set", "a", "another-holder");
    var campaign = new FutureTask<>(() -> inTransaction(status -> client.election("a").campaign().close()), null);
    new Thread(campaign).start();
    await().atMost(Redis.HANG_LIMIT).until(() -> client.inspect("a").getWaiters() == 1);
    inTransaction(status -> assertThatThrownBy(client.lock("a").reentrant()::lock)
        .isInstanceOf(AcquireTimeoutException.class).hasMessageContaining("inside a transaction"));
    client.forceRelease("a");
    campaign.get();
  }

  @Test
  void dropInsAreNotKept() {
    inTransaction(status -> {
      useDropIns();
      assertThat(client.list()).isEmpty();
    });
  }

  private void useDropIns() {
    Lock lock = Version.registry(client).obtain("a");
    lock.lock();
    lock.unlock();
    var job = new LockConfiguration(Instant.now(), "job", Duration.ofHours(1), Duration.ZERO);
    for (Duration ttl : new Duration[] {null, Duration.ofMinutes(5)}) {
      new FencelockLockProvider(client, ttl).lock(job).orElseThrow().unlock();
    }
  }

  @Test
  void aJobWithoutUntilCommitIsDoneAtOnce() throws Exception {
    inTransaction(status -> {
      assertThat(client.once("a", "tick").untilCommit(false).run(lease -> {})).isTrue();
      assertThat(client.every("b", Duration.ofHours(1)).untilCommit(false).run(lease -> {})).isTrue();
      status.setRollbackOnly();
    });
    assertThat(client.once("a", "tick").run(lease -> {})).isFalse();
    assertThat(client.every("b", Duration.ofHours(1)).run(lease -> {})).isFalse();
  }

  @Test
  void aSavepointUndoesOnlyTheJobsAfterIt() throws Exception {
    inTransaction(status -> {
      client.once("job", "before").run(lease -> {});
      Object savepoint = status.createSavepoint();
      client.once("job", "after").run(lease -> {});
      status.rollbackToSavepoint(savepoint);
    });
    assertThat(client.once("job", "before").run(lease -> {})).isFalse();
    assertThat(client.once("job", "after").run(lease -> {})).isTrue();
  }

  @Test
  void aNewTransactionEndsOnlyItsOwnLocks() {
    TransactionTemplate separate = new TransactionTemplate(manager);
    separate.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    inTransaction(status -> {
      client.lock("a").acquire().close();
      separate.executeWithoutResult(inner -> {
        Lock lock = client.lock("b").reentrant();
        assertThat(lock.tryLock()).isTrue();
        lock.unlock();
      });
      assertThat(taken()).containsExactly("a");
    });
    assertThat(taken()).isEmpty();
  }

  @ParameterizedTest
  @EnumSource(names = {"REQUIRES_NEW", "NOT_SUPPORTED"})
  void aSuspendedTransactionSharesNoLease(Propagation propagation) {
    TransactionTemplate separate = new TransactionTemplate(manager);
    separate.setPropagationBehavior(propagation.value());
    var reader = client.lock("b").shared(true);
    inTransaction(status -> {
      client.lock("a").acquire().close();
      Lease read = reader.acquire();
      read.close();
      separate.executeWithoutResult(inner -> {
        for (ThrowingCallable request : List.<ThrowingCallable>of(client.lock("a")::acquire,
            client.lock("a").shared(true)::acquire, client.lockAll("c", "a")::acquire, client.lock("b")::acquire)) {
          assertThatThrownBy(request).isInstanceOf(WouldDeadlockException.class).hasMessageContaining("suspended");
        }
        try (Lease second = assertDoesNotThrow(() -> reader.acquire())) {
          assertThat(second).as("a second reader").isNotSameAs(read);
        }
      });
      assertThat(taken()).contains("a").doesNotContain("c");
    });
    assertThat(taken()).isEmpty();
  }

  @Test
  void aFailedCommitFreesItsLocksAndFinishesNoJob() throws Exception {
    assertThatThrownBy(() -> inTransaction(status -> {
      client.lock("a").acquire().close();
      client.once("job", "tick").run(lease -> {});
      Connection connection = DataSourceUtils.getConnection(manager.getDataSource());
      connection.close();
    })).isInstanceOf(TransactionSystemException.class);
    assertThat(taken()).isEmpty();
    assertThat(client.once("job", "tick").run(lease -> {})).isTrue();
  }

  @Test
  void aLossInAnEarlierHookFailsTheCommit() {
    assertThatThrownBy(() -> inTransaction(status -> {
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void beforeCommit(boolean readOnly) {
          redis.cli("del", "a");
        }
      });
      client.lock("a").acquire().close();
    })).isInstanceOf(LockLostException.class);
  }

  /** Without an earlier call of fencelock in the transaction, its hook can't be told from its body. */
  @Test
  void aHookKeepsItsLockUntilItsWritesAreCommitted() throws Exception {
    List<List<String>> seen = new ArrayList<>();
    var watched = new DataSourceTransactionManager(manager.getDataSource()) {
      @Override
      protected void doCleanupAfterCompletion(Object transaction) {
        seen.add(taken());
        super.doCleanupAfterCompletion(transaction);
      }
    };
    var hooks = new TransactionSynchronization() {
      @Override
      public void afterCommit() {
        assertDoesNotThrow(() -> client.lock("a").tryAcquire().orElseThrow().close());
        assertDoesNotThrow(() -> client.lock("c").untilCommit(false).acquire().close());
        useDropIns();
      }

      @Override
      public void afterCompletion(int outcome) {
        assertDoesNotThrow(() -> client.lockAll("a", "b").tryAcquire().orElseThrow().close());
      }
    };
    for (boolean hasEarlierCall : new boolean[] {true, false}) {
      new TransactionTemplate(watched).executeWithoutResult(status -> {
        if (hasEarlierCall) {
          assertDoesNotThrow(() -> client.lock("a").acquire().close());
        }
        TransactionSynchronizationManager.registerSynchronization(hooks);
      });
      if (hasEarlierCall) {
        await().atMost(Redis.HANG_LIMIT).until(() -> taken().isEmpty());
      } else {
        client.lockAll("a", "b").tryAcquire().orElseThrow().close();
      }
    }
    assertThat(seen).as("[broken promise] free before the hooks' writes commit")
        .containsExactly(List.of("a", "b"), List.of("a", "b"));
  }

  @Test
  void aDeadThreadsTransactionFreesItsLocks() throws Exception {
    var abandoned = new FutureTask<>(() -> {
      manager.getTransaction(null);
      client.lock("a").acquire().close();
      return taken();
    });
    new Thread(abandoned).start();
    assertThat(abandoned.get()).containsExactly("a");
    await().atMost(Redis.HANG_LIMIT).until(() -> taken().isEmpty());
  }

  @Test
  void aCloseTakesEffectAtTheEnd() {
    inTransaction(status -> {
      client.lock("a").acquire().close();
      client.close();
      assertThat(taken()).containsExactly("a");
    });
    assertThatThrownBy(() -> client.lock("a").acquire()).isInstanceOf(ClosedException.class);
  }

  /** These are the calls of Spring's JTA manager when it takes part in a container's transaction. */
  @Test
  void aContainersTransactionKeepsItsLocksUntilItsRealEnd() throws Exception {
    TransactionSynchronizationManager.initSynchronization();
    TransactionSynchronizationManager.setActualTransactionActive(true);
    client.lock("a").acquire().close();
    TransactionSynchronizationUtils.triggerBeforeCompletion();
    TransactionSynchronizationUtils.triggerAfterCommit();
    List<TransactionSynchronization> hooks = new ArrayList<>(TransactionSynchronizationManager.getSynchronizations());
    TransactionSynchronizationManager.clear();
    assertThat(taken()).containsExactly("a");
    TransactionSynchronizationUtils.invokeAfterCompletion(hooks, TransactionSynchronization.STATUS_COMMITTED);
    assertThat(taken()).isEmpty();
  }
}
