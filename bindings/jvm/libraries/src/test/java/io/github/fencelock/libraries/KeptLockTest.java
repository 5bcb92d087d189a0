package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.LockLostException;
import io.github.fencelock.WouldDeadlockException;
import io.github.fencelock.spring.boot.CurrentLease;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import io.github.fencelock.spring.boot.Locked;
import jakarta.transaction.Transactional.TxType;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.target.SingletonTargetSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Primary;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.TransactionManagementConfigurer;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Which of its caller's transactions keep the lock of a {@code @Locked} method, and until when. */
class KeptLockTest {
  static class Managers {
    @Bean
    @Primary
    PlatformTransactionManager shop() {
      return newManager();
    }

    @Bean
    PlatformTransactionManager audit() {
      return ProxyFactory.getProxy(PlatformTransactionManager.class, new SingletonTargetSource(newManager()));
    }

    @TransactionalEventListener
    public void afterCommit(Runnable event) {
      event.run();
    }
  }

  @EnableTransactionManagement
  static class InsideTheLock {}

  @EnableTransactionManagement(order = 0)
  static class OutsideTheLock {}

  @EnableTransactionManagement
  static class WithoutManagerBean implements TransactionManagementConfigurer {
    @Override
    public PlatformTransactionManager annotationDrivenTransactionManager() {
      return newManager();
    }

    @Bean
    TransactionTemplate template() {
      return new TransactionTemplate(newManager());
    }
  }

  static class Methods {
    @Locked(value = "#{#name}", ttl = "5m")
    public Lease plain(String name) {
      return CurrentLease.get();
    }

    @Locked(value = "#{#name}", ttl = "3s")
    public void failing(String name) {
      throw new ArithmeticException();
    }

    @Locked(value = "a", untilCommit = false)
    public void withoutRows() {}

    @Locked(value = "new", untilCommit = false)
    public void aroundWithoutRows(Runnable work) {
      work.run();
    }

    @Locked("a")
    public void around(Runnable work) {
      work.run();
    }

    @Locked("a")
    @Transactional(propagation = Propagation.SUPPORTS)
    public void aroundIfSupported(Runnable work) {
      work.run();
    }

    @Locked("required")
    @Transactional
    public void required() {}

    @Locked("supports")
    @Transactional(propagation = Propagation.SUPPORTS)
    public void supports() {}

    @Locked("mandatory")
    @Transactional(propagation = Propagation.MANDATORY)
    public void mandatory() {}

    @Locked("nested")
    @Transactional(propagation = Propagation.NESTED, noRollbackFor = ArithmeticException.class)
    public void nested(Runnable work) {
      work.run();
    }

    @Locked("new")
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void requiresNew(Runnable work) {
      work.run();
    }

    @Locked("notSupported")
    @Transactional(propagation = Propagation.NOT_SUPPORTED)
    public void notSupported() {}

    @Locked("never")
    @Transactional(propagation = Propagation.NEVER)
    public void never() {}

    @Locked("jakarta")
    @jakarta.transaction.Transactional(TxType.REQUIRES_NEW)
    public void jakarta() {}

    @Locked("audit")
    @Transactional(transactionManager = "audit", propagation = Propagation.REQUIRES_NEW)
    public void audit() {}
  }

  @Transactional(propagation = Propagation.REQUIRES_NEW)
  static class Separate {
    @Locked("inherits")
    public void inherits() {}

    @Locked("overrides")
    @jakarta.transaction.Transactional
    public void overrides() {}
  }

  static class CombinedUnits {
    @Locked(value = "a", ttl = "10m300s", timeout = "1h30m")
    public Duration remaining() {
      return CurrentLease.get().getRemaining();
    }
  }

  private AnnotationConfigApplicationContext context;
  private Client client;
  private Methods methods;

  private static PlatformTransactionManager newManager() {
    return new DataSourceTransactionManager(new DriverManagerDataSource("jdbc:h2:mem:"));
  }

  @BeforeEach
  void start() {
    startWith(InsideTheLock.class);
  }

  private void startWith(Class<?> transactions) {
    startWith(transactions, "memory:");
  }

  private void startWith(Class<?> transactions, String url) {
    context = new AnnotationConfigApplicationContext();
    context.getEnvironment().getPropertySources()
        .addFirst(new MapPropertySource("test", Map.of("fencelock.url", url, "fencelock.shutdown-grace", "0s",
            "fencelock.connect-timeout", "5m", "fencelock.response-timeout", "5m")));
    context.register(transactions, Managers.class, Methods.class, Separate.class, FencelockAutoConfiguration.class);
    context.refresh();
    client = context.getBean(Client.class);
    methods = context.getBean(Methods.class);
  }

  @AfterEach
  void stop() {
    context.close();
  }

  private void in(String manager, Consumer<TransactionStatus> work) {
    in(manager, Propagation.REQUIRED, work);
  }

  private void in(String manager, Propagation propagation, Consumer<TransactionStatus> work) {
    var template = new TransactionTemplate(context.getBean(manager, PlatformTransactionManager.class));
    template.setPropagationBehavior(propagation.value());
    template.executeWithoutResult(work);
  }

  private List<String> taken() {
    return Stream.of("a", "b", "required", "supports", "mandatory", "nested", "new", "notSupported", "never", "jakarta",
        "audit", "inherits", "overrides").filter(name -> client.lock(name).reentrant().isLocked()).toList();
  }

  private void lose(Lease lease) {
    client.lock(lease.getName()).reentrant().forceUnlock();
    assertThatThrownBy(lease::renew).isInstanceOf(LockLostException.class);
  }

  @Test
  void aMethodThatCanWriteInTheTransactionKeepsItsLock() {
    in("shop", status -> {
      methods.plain("a");
      methods.required();
      methods.supports();
      methods.mandatory();
      methods.nested(() -> {});
      methods.audit();
      context.getBean(Separate.class).overrides();
      assertThat(taken()).containsExactly("a", "required", "supports", "mandatory", "nested", "audit", "overrides");
    });
    assertThat(taken()).isEmpty();
  }

  @Test
  void aTimeMayCombineUnits() {
    context.registerBean(CombinedUnits.class);
    assertThat(context.getBean(CombinedUnits.class).remaining())
        .isBetween(Duration.ofMinutes(11), Duration.ofMinutes(15));
  }

  @Test
  void keptLocksAreReleasedTogether(@TempDir Path folder) throws Exception {
    try (Redis redis = new Redis(folder)) {
      stop();
      startWith(InsideTheLock.class, "redis://" + redis.address());
      CompletableFuture<List<Lease>> kept = new CompletableFuture<>();
      var transaction = new FutureTask<>(() -> in("shop", status -> {
        List<Lease> leases = Stream.of("a", "b", "c").map(methods::plain).toList();
        // This listener follows the starter's, whose check needs the server.
        context.getBean("shop", DataSourceTransactionManager.class).addListener(new TransactionExecutionListener() {
          @Override
          public void beforeCommit(TransactionExecution execution) {
            redis.cli("client", "pause", "300000", "write");
            kept.complete(leases);
          }
        });
      }), null);
      new Thread(transaction).start();
      try {
        List<Lease> leases = kept.get(Redis.HANG_LIMIT.toSeconds(), TimeUnit.SECONDS);
        // The server answers no release, so one that waited for another would never begin.
        await().atMost(Redis.HANG_LIMIT).until(() -> leases.stream().noneMatch(Lease::isHeld));
        assertThat(transaction).isNotDone();
      } finally {
        redis.cli("client", "unpause");
      }
      transaction.get(Redis.HANG_LIMIT.toSeconds(), TimeUnit.SECONDS);
      assertThat(redis.cli("exists", "a", "b", "c")).isEqualTo("0");
      stop();
    }
  }

  @Test
  void aMethodThatDoesNotJoinFreesItsLockWhenItReturns() {
    in("shop", status -> {
      methods.requiresNew(methods::required);
      methods.notSupported();
      methods.withoutRows();
      assertThatThrownBy(methods::never).isInstanceOf(IllegalTransactionStateException.class);
      methods.jakarta();
      context.getBean(Separate.class).inherits();
      in("shop", Propagation.NOT_SUPPORTED, none -> methods.required());
      assertThat(taken()).isEmpty();
    });
  }

  @Test
  void aMethodThatSuspendsTheKeeperOfItsLockIsRefused() {
    in("shop", status -> {
      Stream.of("new", "notSupported", "a").forEach(methods::plain);
      for (Runnable call : List.<Runnable>of(() -> methods.requiresNew(() -> {}), methods::notSupported,
          () -> in("shop", Propagation.REQUIRES_NEW, inner -> methods.plain("a")))) {
        assertThatThrownBy(call::run).isInstanceOf(WouldDeadlockException.class).hasMessageContaining("suspended");
      }
      in("audit", inner -> methods.plain("a"));
      assertThat(taken()).containsExactly("a", "new", "notSupported");
    });
    assertThat(taken()).isEmpty();
  }

  @Test
  void theLockCoversTheHooksOfTheMethodsOwnTransaction() {
    List<List<String>> seen = new ArrayList<>();
    Runnable look = () -> seen.add(taken());
    Runnable work = () -> {
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCompletion(int outcome) {
          look.run();
          methods.requiresNew(look);
        }
      });
      in("shop", Propagation.REQUIRES_NEW, inner -> {});
      look.run();
    };
    methods.requiresNew(work);
    in("shop", status -> methods.requiresNew(work));
    assertThatThrownBy(() -> methods.requiresNew(() -> {
      work.run();
      throw new ArithmeticException();
    })).isInstanceOf(ArithmeticException.class).hasNoSuppressedExceptions();
    // Each call looks in its body, in its hook, and in the hook's own locked call.
    assertThat(seen).hasSize(9).containsOnly(List.of("new"));
    assertThat(taken()).isEmpty();
  }

  @Test
  void aListenerBorrowsTheLeaseOfTheMethodThatItRunsIn() {
    List<Lease> leases = new ArrayList<>();
    List<List<String>> seen = new ArrayList<>();
    Runnable borrow = () -> in("shop", Propagation.REQUIRES_NEW, inner -> {
      try (Lease lease = assertDoesNotThrow(() -> client.lock("new").acquire(Duration.ZERO))) {
        leases.add(lease);
      }
    });
    methods.requiresNew(() -> {
      leases.add(CurrentLease.get());
      Stream.of(borrow, () -> methods.requiresNew(() -> leases.add(CurrentLease.get())), () -> seen.add(taken()))
          .forEach(context::publishEvent);
    });
    assertThat(leases).hasSize(3).containsOnly(leases.getFirst());
    assertThat(seen).containsExactly(List.of("new"));
    assertThat(taken()).isEmpty();
  }

  private static void afterCommit(Runnable hook) {
    TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
      @Override
      public void afterCommit() {
        hook.run();
      }
    });
  }

  @ParameterizedTest
  @CsvSource({"true, true, 0", "true, false, 0", "false, true, 0", "false, false, 0", "true, true, 200"})
  void anOuterTransactionMovesNoHookOutOfItsLock(boolean isReported, boolean isListener, int earlierHooks) {
    List<List<String>> seen = new ArrayList<>();
    Consumer<Runnable> register = isListener ? context::publishEvent : KeptLockTest::afterCommit;
    var manager = isReported ? context.getBean("shop", PlatformTransactionManager.class) : newManager();
    new TransactionTemplate(manager).executeWithoutResult(status -> {
      methods.plain("b");
      IntStream.range(0, earlierHooks).forEach(hook -> afterCommit(() -> {}));
      register.accept(() -> in("shop", Propagation.REQUIRES_NEW,
          inner -> seen.add(List.of(methods.plain("a").getName()))));
      methods.around(() -> register.accept(() -> seen.add(taken())));
      register.accept(() -> seen.add(taken()));
    });
    assertThat(seen).containsExactly(List.of("a"), List.of("a"), List.of());
  }

  @ParameterizedTest
  @CsvSource({"true, true", "true, false", "false, true", "false, false"})
  void aReadOnlyTransactionKeepsOnlyTheLocksThatCoverHooks(boolean isReported, boolean isListener) {
    List<List<String>> seen = new ArrayList<>();
    Consumer<Runnable> register = isListener ? context::publishEvent : KeptLockTest::afterCommit;
    var template =
        new TransactionTemplate(isReported ? context.getBean("shop", PlatformTransactionManager.class) : newManager());
    template.setReadOnly(true);
    template.executeWithoutResult(status -> {
      methods.around(() -> register.accept(() -> seen.add(taken())));
      Stream.of("a", "b").forEach(methods::plain);
      register.accept(() -> seen.add(taken()));
    });
    assertThat(seen).containsExactly(List.of("a"), List.of());
  }

  @ParameterizedTest
  @CsvSource({"true", "false"})
  void eachLockIsFreeAfterItsOwnHooks(boolean isListener) {
    List<List<String>> seen = new ArrayList<>();
    Consumer<Runnable> register = isListener ? context::publishEvent : KeptLockTest::afterCommit;
    Runnable work = () -> register.accept(() -> seen.add(taken()));
    in("shop", status -> {
      methods.around(work);
      work.run();
      methods.nested(work);
      work.run();
    });
    assertThat(seen).containsExactly(List.of("a", "nested"), List.of("nested"), List.of("nested"), List.of());
  }

  @Test
  void aCoveringLockIsFreeAfterARollbackOrAFailedHook() {
    List<List<String>> seen = new ArrayList<>();
    in("shop", status -> {
      methods.around(() -> afterCommit(() -> {}));
      status.setRollbackOnly();
    });
    seen.add(taken());
    assertThatThrownBy(() -> in("shop", status -> methods.around(() -> afterCommit(() -> {
      throw new ArithmeticException();
    })))).isInstanceOf(ArithmeticException.class);
    seen.add(taken());
    assertThat(seen).containsExactly(List.of(), List.of());
  }

  @Test
  void aTransactionThatDefersNoWriteKeepsNothing() {
    for (var manager : List.of(context.getBean("shop", PlatformTransactionManager.class), newManager())) {
      var template = new TransactionTemplate(manager);
      template.executeWithoutResult(status -> {
        var source = ((DataSourceTransactionManager) manager).getDataSource();
        assertDoesNotThrow(() -> DataSourceUtils.getConnection(source).setAutoCommit(true));
        methods.plain("a");
        assertThat(taken()).isEmpty();
      });
      template.setReadOnly(true);
      template.executeWithoutResult(status -> {
        methods.required();
        assertDoesNotThrow(() -> client.lockAll("a", "b").acquire().close());
        assertThat(taken()).isEmpty();
      });
    }
  }

  @Test
  void aFailedTransactionLosesItsLockOnlyIfItsThreadIsIdle() throws Exception {
    var hasExpired = new CompletableFuture<Void>();
    var hasFailed = new CompletableFuture<Void>();
    var working = new FutureTask<>(() -> in("shop", status -> {
      assertThatThrownBy(() -> methods.failing("a")).isInstanceOf(ArithmeticException.class);
      hasFailed.complete(null);
      await().pollInSameThread().atMost(Redis.HANG_LIMIT).until(hasExpired::isDone);
    }), null);
    var idle = new FutureTask<>(() -> in("shop", status -> {
      hasFailed.join();
      assertThatThrownBy(() -> methods.failing("b")).isInstanceOf(ArithmeticException.class);
      hasExpired.join();
    }), null);
    Stream.of(working, idle).forEach(task -> new Thread(task).start());
    try {
      await().atMost(Redis.HANG_LIMIT).until(() -> taken().contains("b"));
      await().atMost(Redis.HANG_LIMIT).until(() -> !taken().contains("b"));
    } finally {
      hasExpired.complete(null);
    }
    working.get();
    assertThatThrownBy(idle::get).hasCauseInstanceOf(LockLostException.class)
        .hasMessageContainingAll("idle for 30 s", "untilCommit");
  }

  @Test
  void aNestedCallReusesNoLeaseOfASuspendedTransaction() {
    Runnable separate = () -> methods.requiresNew(() -> {});
    Runnable suspending = () -> in("shop", Propagation.NOT_SUPPORTED, none -> methods.plain("a"));
    for (ThrowingCallable call : List.<ThrowingCallable>of(
        () -> methods.requiresNew(separate),
        () -> methods.requiresNew(() -> in("shop", Propagation.REQUIRES_NEW, inner -> methods.plain("new"))),
        () -> methods.around(() -> in("shop", outer -> suspending.run())),
        () -> in("shop", outer -> methods.around(suspending)))) {
      assertThatThrownBy(call).isInstanceOf(WouldDeadlockException.class).hasMessageContaining("outer @Locked method");
    }
    // No transaction that ran under the lock is suspended in these calls, or the lock protects no rows.
    methods.around(() -> in("shop", Propagation.REQUIRES_NEW, inner -> methods.plain("a")));
    in("shop", outer -> methods.requiresNew(() -> methods.plain("new")));
    in("shop", outer -> methods.aroundWithoutRows(separate));
    methods.requiresNew(() -> in("shop", Propagation.REQUIRES_NEW, inner -> methods.aroundWithoutRows(() -> {})));
    assertThat(taken()).isEmpty();
  }

  @Test
  void aManagerThatOnlyAnotherBeanKnowsIsFollowed() {
    stop();
    startWith(WithoutManagerBean.class);
    List<List<String>> seen = new ArrayList<>();
    methods.requiresNew(() -> context.publishEvent((Runnable) () -> seen.add(taken())));
    assertThat(seen).containsExactly(List.of("new"));
    assertThatThrownBy(() -> methods.requiresNew(() -> methods.requiresNew(() -> {})))
        .isInstanceOf(WouldDeadlockException.class);
    context.getBean(TransactionTemplate.class).executeWithoutResult(outer -> {
      in("audit", inner -> methods.plain("a"));
      assertThat(taken()).as("[broken promise] free before the commit").containsExactly("a");
    });
    assertThat(taken()).isEmpty();
  }

  @Test
  void aListenerDoesNotWaitForTheMethodThatItRunsIn() {
    ((Advised) methods).addAdvice(1, (MethodInterceptor) MethodInvocation::proceed);
    List<Object> seen = new ArrayList<>();
    Runnable plain = () -> seen.add(
        catchThrowable(() -> client.lock("new").untilCommit(false).acquire(Duration.ofSeconds(1))).getClass());
    Runnable listener = () -> {
      plain.run();
      in("shop", Propagation.REQUIRES_NEW, inner -> plain.run());
      methods.requiresNew(() -> seen.add("reused"));
    };
    methods.requiresNew(() -> context.publishEvent(listener));
    assertThat(seen).containsExactly(WouldDeadlockException.class, WouldDeadlockException.class, "reused");
    assertThat(taken()).isEmpty();
  }

  @Test
  void aMethodWithoutItsOwnTransactionHoldsItsLockUntilItReturns() {
    Runnable work = () -> {
      in("shop", status -> {});
      methods.required();
      assertThat(taken()).containsExactly("a");
    };
    methods.around(work);
    methods.aroundIfSupported(work);
  }

  @Test
  void aRetryInsideTheLockRunsLocked() {
    ((Advised) methods).addAdvice(1, (MethodInterceptor) call -> {
      assertThatThrownBy(((ProxyMethodInvocation) call).invocableClone()::proceed)
          .isInstanceOf(ArithmeticException.class);
      return call.proceed();
    });
    List<List<String>> seen = new ArrayList<>();
    methods.requiresNew(() -> {
      seen.add(taken());
      if (seen.size() == 1) {
        throw new ArithmeticException();
      }
    });
    assertThat(seen).containsExactly(List.of("new"), List.of("new"));
  }

  @Test
  void aTransactionAroundAnotherManagersKeepsLocksToo() {
    in("shop", outer -> {
      in("audit", inner -> {
        methods.required();
        methods.audit();
        methods.plain("a");
        assertThat(taken()).containsExactly("a", "required", "audit");
      });
      assertThat(taken()).as("[broken promise] free before the commit").containsExactly("a", "required", "audit");
    });
    assertThat(taken()).isEmpty();
  }

  @Test
  void aTransactionThatBeginsOutsideTheLockKeepsItWithEveryPropagation() {
    stop();
    startWith(OutsideTheLock.class);
    in("shop", status -> {
      methods.requiresNew(() -> TransactionSynchronizationManager.registerSynchronization(
          new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean readOnly) {
              assertThat(taken()).as("[broken promise] free before the commit").containsExactly("new");
            }
          }));
      assertThat(taken()).isEmpty();
    });
  }

  @Test
  void aManagerThatIsNoBeanKeepsAndChecksLocks() {
    assertThatThrownBy(() -> new TransactionTemplate(newManager()).executeWithoutResult(status -> {
      methods.plain("a");
      lose(methods.plain("b"));
      assertThat(taken()).containsExactly("a");
    })).isInstanceOf(LockLostException.class);
    methods.plain("b");
    assertThat(taken()).isEmpty();
  }

  @Test
  void aKeptLockIsFreeInHooksAndListeners() {
    List<List<String>> seen = new ArrayList<>();
    Runnable hook = () -> seen.add(taken());
    in("shop", status -> {
      context.publishEvent(hook);
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public int getOrder() {
          return HIGHEST_PRECEDENCE;
        }

        @Override
        public void afterCommit() {
          hook.run();
        }
      });
      methods.plain("a");
    });
    assertThat(seen).containsExactly(List.of(), List.of());
  }

  @Test
  void aListenerWithoutATransactionTakesItsLock() {
    List<Lease> leases = new ArrayList<>();
    Runnable listener = () -> leases.add(methods.plain("a"));
    in("shop", status -> context.publishEvent(listener));
    new TransactionTemplate(newManager()).executeWithoutResult(status -> context.publishEvent(listener));
    assertThat(leases).hasSize(2);
    await().atMost(Redis.HANG_LIMIT).until(() -> taken().isEmpty());
  }

  @Test
  void aMethodThatJoinsInAHookIsRefused() {
    List<String> seen = new ArrayList<>();
    Runnable hook = () -> {
      for (ThrowingCallable joining : List.<ThrowingCallable>of(methods::required, methods::supports)) {
        assertThatThrownBy(joining).isInstanceOf(IllegalTransactionStateException.class)
            .hasMessageContaining("REQUIRES_NEW");
      }
      methods.requiresNew(methods::supports);
      methods.notSupported();
      methods.withoutRows();
      seen.add("taken: " + taken());
    };
    in("shop", status -> {
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCommit() {
          hook.run();
        }
      });
      context.publishEvent(hook);
    });
    assertThat(seen).containsExactly("taken: []", "taken: []");
    new TransactionTemplate(newManager()).executeWithoutResult(status -> context.publishEvent((Runnable) () -> {
      assertThatThrownBy(methods::required).isInstanceOf(IllegalTransactionStateException.class);
      methods.requiresNew(() -> seen.add("under an unknown manager"));
    }));
    assertThat(seen).hasSize(3);
  }

  @Test
  void aManagerWithoutSynchronizationKeepsLocks() {
    context.getBean("shop", DataSourceTransactionManager.class)
        .setTransactionSynchronization(DataSourceTransactionManager.SYNCHRONIZATION_NEVER);
    aMethodThatCanWriteInTheTransactionKeepsItsLock();
    aMethodThatDoesNotJoinFreesItsLockWhenItReturns();
  }

  @Test
  void aManagerBehindAProxyKeepsNoLockOfANewTransaction() {
    in("audit", status -> {
      methods.audit();
      assertThat(taken()).isEmpty();
    });
  }

  @Test
  void aJobIsDoneOnlyIfNoDatabaseUndoesIt() {
    in("shop", outer -> {
      in("audit", inner -> in("shop", Propagation.NESTED, nested -> {
        assertThat(runsOnce()).isTrue();
        nested.setRollbackOnly();
      }));
      in("audit", inner -> assertThat(runsOnce()).isTrue());
      assertThat(runsOnce()).isFalse();
      outer.setRollbackOnly();
    });
    in("shop", outer -> in("audit", inner -> assertThat(runsOnce()).isTrue()));
    assertThat(runsOnce()).isFalse();
  }

  private boolean runsOnce() {
    return assertDoesNotThrow(() -> client.once("job", "tick").run(lease -> {}));
  }

  @Test
  void aLossStopsOnlyTheTransactionThatKeepsTheLock() {
    in("shop", status -> assertThatThrownBy(() -> methods.requiresNew(() -> lose(CurrentLease.get())))
        .isInstanceOf(LockLostException.class));
    List<String> committed = new ArrayList<>();
    assertThatThrownBy(() -> in("shop", status -> {
      lose(methods.plain("a"));
      methods.requiresNew(() -> {});
      methods.audit();
      committed.add("the others");
    })).isInstanceOf(LockLostException.class);
    assertThat(committed).isNotEmpty();
    in("shop", status -> methods.plain("a"));
  }

  @Test
  void aTransactionEndsItsLocksEvenIfItsSynchronizationsWereCleared() {
    in("shop", status -> {
      methods.plain("a");
      TransactionSynchronizationManager.clearSynchronization();
      TransactionSynchronizationManager.initSynchronization();
    });
    methods.plain("b");
    assertThat(taken()).isEmpty();
  }

  /** Spring sorts and calls all synchronizations at each savepoint and each {@code REQUIRES_NEW}. */
  @Test
  void manyLocksShareOneSynchronization() {
    in("shop", status -> {
      for (int row = 0; row < 100; row++) {
        methods.plain("row-" + row);
      }
      assertThat(TransactionSynchronizationManager.getSynchronizations()).hasSize(1);
    });
  }
}
