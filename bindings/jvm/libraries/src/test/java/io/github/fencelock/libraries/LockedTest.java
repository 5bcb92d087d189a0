package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.fencelock.AcquireTimeoutException;
import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.LockLostException;
import io.github.fencelock.spring.boot.CurrentLease;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import io.github.fencelock.spring.boot.Locked;
import java.nio.file.Path;
import java.sql.Timestamp;
import java.time.DayOfWeek;
import java.time.LocalDate;
import java.util.Collections;
import java.util.Date;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabase;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseBuilder;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseType;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** {@code @Locked} beside real transactions. */
class LockedTest {
  @EnableTransactionManagement
  static class Shop {
    @Bean
    EmbeddedDatabase database() {
      var database = new EmbeddedDatabaseBuilder().setType(EmbeddedDatabaseType.H2).generateUniqueName(true).build();
      new JdbcTemplate(database).execute("CREATE TABLE invoice AS SELECT 17 AS id, 0 AS total");
      return database;
    }

    @Bean
    PlatformTransactionManager transactions(DataSource database) {
      return new DataSourceTransactionManager(database);
    }

    @Bean
    Invoices invoices(DataSource database, Client client) {
      return new Invoices(new JdbcTemplate(database), client);
    }
  }

  static class Invoices {
    private final JdbcTemplate sql;
    private final Client client;

    Invoices(JdbcTemplate sql, Client client) {
      this.sql = sql;
      this.client = client;
    }

    @Locked("invoice-#{#id}")
    @Transactional
    public void add(int id) {
      sql.update("UPDATE invoice SET total = ? WHERE id = ?", total(id) + 1, id);
      Lease lease = CurrentLease.get();
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCommit() {
          assertThat(lease.isHeld()).as("held after the commit").isTrue();
        }
      });
    }

    @Locked(value = "invoice-#{#id}", ttl = "30s")
    @Transactional
    public void addAfter(int id, Runnable before) {
      before.run();
      write(id);
    }

    public void write(int id) {
      sql.update("UPDATE invoice SET total = total + 1 WHERE id = ?", id);
    }

    public int total(int id) {
      return sql.queryForObject("SELECT total FROM invoice WHERE id = ?", Integer.class, id);
    }

    @Locked(value = "${shop.prefix}-#{#key}", timeout = "${shop.wait}", ttl = "30s")
    public <T> T with(Object key, Supplier<T> work) {
      return work.get();
    }

    public boolean isTaken(String name) {
      try {
        return !client.inspect(name).getHolders().isEmpty();
      } catch (Exception failed) {
        throw new IllegalStateException(failed);
      }
    }
  }

  static class WithCacheSyntax {
    @Locked("'invoice-' + #id")
    public void pay(int id) {}
  }

  static class WithPythonSyntax {
    @Locked("invoice-{order.id}")
    public void pay(Object order) {}
  }

  static class WithShellDefault {
    @Locked(value = "a", timeout = "${wait:-}")
    public void pay() {}
  }

  static class WithSyntaxError {
    @Locked("invoice-#{#id +}")
    public void pay(int id) {}
  }

  static class WithProperty {
    @Locked("#{'invoice-' + #idd}")
    public void misspelled(int id) {}

    @Locked("#{'invoice-' + #p1}")
    public void miscounted(int id) {}

    @Locked("{id}-#{#id ?: 'none'}-#{#p0 ?: 'none'}")
    public String optional(String id) {
      return CurrentLease.get().getName();
    }

    @Locked("a-#{#value}")
    public String alone(Object value) {
      return CurrentLease.get().getName();
    }

    @Locked("#{'a-' + #value}")
    public String joined(Object value) {
      return CurrentLease.get().getName();
    }

    @Locked("#{T(String).join(',', #items)}")
    public String path(List<String> items) {
      return CurrentLease.get().getName();
    }

    @Locked("length-#{#text.length()}#{'#'}")
    public String name(String text) {
      return CurrentLease.get().getName();
    }
  }

  record Filter(int shop, Object tags) {}

  record Order(int id, Set<String> tags) {
    @Override
    public String toString() {
      return "id=" + id + ", tags=" + tags.size();
    }
  }

  static class Labelled {
    @Override
    public String toString() {
      return "order " + super.toString();
    }
  }

  @TempDir Path folder;
  private Redis redis;
  private ApplicationContextRunner starter;
  private ApplicationContextRunner shop;

  @BeforeEach
  void start() throws Exception {
    redis = new Redis(folder);
    starter = new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(FencelockAutoConfiguration.class))
        .withPropertyValues("fencelock.url=redis://" + redis.address(), "shop.prefix=invoice", "shop.wait=0");
    shop = starter.withUserConfiguration(Shop.class);
  }

  @AfterEach
  void stop() {
    redis.close();
  }

  private static TransactionTemplate transaction(ApplicationContext context) {
    return new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
  }

  private static void repeatInThreads(Runnable work) throws Exception {
    ExecutorService threads = Executors.newFixedThreadPool(8);
    try {
      Callable<Object> task = Executors.callable(work);
      for (Future<Object> done : threads.invokeAll(Collections.nCopies(200, task))) {
        done.get();
      }
    } finally {
      threads.shutdown();
    }
  }

  @Test
  void noUpdateIsLostWithBothAnnotations() {
    shop.run(context -> {
      Invoices invoices = context.getBean(Invoices.class);
      repeatInThreads(() -> invoices.add(17));
      assertThat(invoices.total(17)).isEqualTo(200);
      assertThat(invoices.isTaken("invoice-17")).isFalse();
    });
  }

  @Test
  void noUpdateIsLostInsideTheCallersTransaction() {
    shop.run(context -> {
      Invoices invoices = context.getBean(Invoices.class);
      repeatInThreads(() -> transaction(context).executeWithoutResult(status -> {
        invoices.add(17);
        invoices.add(17);
      }));
      assertThat(invoices.total(17)).isEqualTo(400);
      assertThat(invoices.isTaken("invoice-17")).isFalse();
    });
  }

  @Test
  void aLostLeaseRollsTheCallersTransactionBack() {
    shop.run(context -> {
      Invoices invoices = context.getBean(Invoices.class);
      assertThatThrownBy(() -> transaction(context).executeWithoutResult(status -> {
        invoices.add(17);
        Lease lease = invoices.with(17, CurrentLease::get);
        redis.cli("del", "invoice-17");
        await().atMost(Redis.HANG_LIMIT).until(() -> !lease.isHeld());
      })).isInstanceOf(LockLostException.class);
      assertThat(invoices.total(17)).isZero();
    });
  }

  /** Takes the lock away from the thread's innermost locked method, and lets its lease learn of that. */
  private void loseLease() {
    lose(CurrentLease.get());
  }

  private void lose(Lease lease) {
    redis.cli("del", lease.getName());
    assertThatThrownBy(lease::renew).isInstanceOf(LockLostException.class);
  }

  @Test
  void aLostLeaseRollsBackEachTransactionThatBeginsInTheMethod() {
    shop.run(context -> {
      Invoices invoices = context.getBean(Invoices.class);
      TransactionTemplate separate = transaction(context);
      separate.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
      Runnable inTheBody = () -> invoices.with(17, () -> {
        loseLease();
        return invoices.with("another lock", () -> separate.execute(status -> {
          invoices.write(17);
          return 0;
        }));
      });
      Runnable inAListener = () -> invoices.addAfter(17, () -> {
        Lease lease = CurrentLease.get();
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            lose(lease);
          }
        });
      });
      for (Runnable call : List.<Runnable>of(
          () -> invoices.addAfter(17, this::loseLease),
          inAListener,
          () -> transaction(context).executeWithoutResult(status -> inAListener.run()),
          inTheBody,
          () -> transaction(context).executeWithoutResult(status -> inTheBody.run()))) {
        assertThatThrownBy(call::run).isInstanceOf(LockLostException.class);
        assertThat(invoices.total(17)).as("[broken promise] a commit after the loss").isZero();
      }
      separate.executeWithoutResult(status -> invoices.write(17));
      invoices.addAfter(17, () -> CurrentLease.get().detach());
      assertThat(invoices.total(17)).as("commits without a loss").isEqualTo(2);
    });
  }

  @Test
  void equalArgumentsGiveOneNameOrAreRefused() {
    starter.withBean(WithProperty.class).run(context -> {
      WithProperty bean = context.getBean(WithProperty.class);
      Set<String> set = Set.of("a", "b");
      for (Object value : List.of(
          set, new LinkedHashSet<>(set), new HashMap<>(Map.of(1, 2, 3, 4)), new HashMap<>(Map.of(1, 2, 3, 4)).values(),
          List.of(set), Map.of("tags", set), Optional.of(set), new Filter(1, set), new Filter(1, new int[] {1}),
          new Object(), List.of(new Object()), new Date(0), new Timestamp(0), new Object[] {set}, new Labelled(),
          new kotlin.Pair<>("a", set), new kotlin.Triple<>(1, 2, new Object()),
          List.of(2, 1), Set.of(1), EnumSet.allOf(DayOfWeek.class), new int[] {1, 2})) {
        assertThatThrownBy(() -> bean.alone(value), "%s", value).isInstanceOf(IllegalArgumentException.class)
            .hasMessageContaining("alone: #value prints a");
        assertThatThrownBy(() -> bean.joined(value), "%s", value).isInstanceOf(IllegalArgumentException.class)
            .hasMessageContaining("joined: 'a-' + #value prints a");
      }
      for (Object value : List.of(
          7, UUID.randomUUID(), LocalDate.EPOCH, java.sql.Date.valueOf("2020-01-01"), Path.of("a"), Map.of(1, 2),
          new Filter(1, Collections.unmodifiableSet(new TreeSet<>(set))), new TreeMap<>(Map.of(1, 2, 3, 4)),
          new Filter(1, List.of(2, 1)), new Filter(1, null), new Order(1, set),
          new kotlin.Pair<>("a", 1))) {
        assertThat(bean.alone(value)).isEqualTo("a-" + value);
        Object plain = new SpelExpressionParser().parseExpression("'a-' + #root").getValue(value);
        assertThat(bean.joined(value)).isEqualTo(plain);
      }
      assertThatThrownBy(() -> bean.alone(List.of(1, 2))).hasMessageContaining("lockAll");
      assertThat(bean.path(List.of("a", "b"))).isEqualTo("a,b");
      assertThat(bean.joined(null)).isEqualTo("a-null");
    });
  }

  @Test
  void theArgumentsNameTheLock() {
    shop.run(context -> {
      Invoices invoices = context.getBean(Invoices.class);
      try (Lease other = context.getBean(Client.class).lock("invoice-1").acquire()) {
        assertThatThrownBy(() -> invoices.with(1, () -> other)).isInstanceOf(AcquireTimeoutException.class);
        // An argument is text, and never an expression.
        assertThat(invoices.with("#{2}", () -> CurrentLease.get().getName())).isEqualTo("invoice-#{2}");
      }
      assertThatThrownBy(() -> invoices.with(3, () -> {
        throw new ArithmeticException();
      })).isInstanceOf(ArithmeticException.class);
      assertThat(invoices.isTaken("invoice-3")).isFalse();
      assertThatThrownBy(CurrentLease::get).hasMessageContaining("no @Locked method");
      assertThatThrownBy(() -> invoices.with(null, () -> 0)).hasMessageContaining("#key is null");
      assertThatThrownBy(() -> invoices.with(new Object(), () -> 0)).hasMessageContaining("no toString");
    });
  }

  @Test
  void aTimeWithoutADigitIsNotTakenForZero() {
    starter.withBean(WithShellDefault.class)
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining("pay has an invalid time: '-'"));
  }

  @Test
  void aWrongNameIsReportedWithItsMethod() {
    starter.withBean(WithCacheSyntax.class)
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining("pay has a variable outside"));
    starter.withBean(WithPythonSyntax.class)
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining("pay has a variable outside"));
    starter.withBean(WithSyntaxError.class)
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining("pay has an invalid name"));
    starter.withBean(WithProperty.class).run(context -> {
      WithProperty bean = context.getBean(WithProperty.class);
      assertThatThrownBy(() -> bean.misspelled(1)).hasMessageContaining("misspelled has no parameter idd");
      assertThatThrownBy(() -> bean.miscounted(1)).hasMessageContaining("miscounted has no parameter p1");
      assertThat(bean.optional(null)).isEqualTo("{id}-none-none");
      assertThat(bean.name("abc")).isEqualTo("length-3#");
      assertThatThrownBy(() -> bean.name(null)).hasMessageContaining("WithProperty.name: #text.length()");
    });
  }
}
