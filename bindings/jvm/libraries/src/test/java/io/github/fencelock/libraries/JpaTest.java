package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.fencelock.Client;
import io.github.fencelock.LockLostException;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.OptimisticLockException;
import jakarta.persistence.PostLoad;
import jakarta.persistence.PostPersist;
import jakarta.persistence.Transient;
import jakarta.persistence.Version;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** JPA writes its changes only at the commit, unless something flushes them. */
class JpaTest {
  @Entity(name = "Seat")
  static class Seat {
    @Id int id;
    @Transient Runnable duringFlush = () -> {};

    @PostPersist
    void inserted() {
      duringFlush.run();
    }
  }

  @Entity(name = "Account")
  static class Account {
    @Id int id;
    int balance;
    @ManyToOne Seat seat;
    @Transient int loads;

    @PostLoad
    void loaded() {
      loads++;
    }
  }

  @Entity(name = "Ledger")
  static class Ledger {
    @Id int id;
    @Version int version;
  }

  static class Jpa {
    @Bean
    LocalContainerEntityManagerFactoryBean entities() {
      var factory = new LocalContainerEntityManagerFactoryBean();
      factory.setDataSource(new DriverManagerDataSource("jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1"));
      factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      factory.setManagedTypes(
          PersistenceManagedTypes.of(Seat.class.getName(), Account.class.getName(), Ledger.class.getName()));
      factory.setJpaPropertyMap(Map.of("hibernate.hbm2ddl.auto", "create"));
      return factory;
    }

    @Bean
    JpaTransactionManager transactions(EntityManagerFactory entities) {
      return new JpaTransactionManager(entities);
    }
  }

  @Test
  void theLastCheckFollowsTheFlush() {
    new ApplicationContextRunner().withUserConfiguration(Jpa.class).withPropertyValues("fencelock.url=memory:")
        .withConfiguration(AutoConfigurations.of(FencelockAutoConfiguration.class)).run(context -> {
          EntityManager entities =
              SharedEntityManagerCreator.createSharedEntityManager(context.getBean(EntityManagerFactory.class));
          var transaction = new TransactionTemplate(context.getBean(JpaTransactionManager.class));
          var lock = context.getBean(Client.class).lock("seat").reentrant();
          Seat lost = new Seat();
          lost.duringFlush = lock::forceUnlock;
          assertThatThrownBy(() -> book(transaction, lock, entities, lost)).isInstanceOf(LockLostException.class);
          assertThat(entities.find(Seat.class, 0)).as("[broken promise] a commit after the loss").isNull();

          transaction.setReadOnly(true);
          book(transaction, lock, entities, new Seat());
          assertThat(entities.find(Seat.class, 0)).as("a read-only transaction is not flushed").isNull();

          transaction.setReadOnly(false);
          book(transaction, lock, entities, new Seat());
          assertThat(entities.find(Seat.class, 0)).isNotNull();
        });
  }

  /** One request with {@code open-in-view}, beside which another connection changes the rows. */
  private record Request(EntityManager entities, TransactionTemplate transaction, Client client, JdbcTemplate other) {
    Account find(int id) {
      return entities.find(Account.class, id);
    }

    void locked(Runnable work) {
      try (var _ = client.lock("account").acquire()) {
        work.run();
      } catch (InterruptedException interrupted) {
        throw new AssertionError(interrupted);
      }
    }
  }

  private static void inRequest(Consumer<Request> work) {
    new ApplicationContextRunner().withUserConfiguration(Jpa.class).withPropertyValues("fencelock.url=memory:")
        .withConfiguration(AutoConfigurations.of(FencelockAutoConfiguration.class)).run(context -> {
          var manager = context.getBean(JpaTransactionManager.class);
          var factory = context.getBean(EntityManagerFactory.class);
          var other = new JdbcTemplate(new DelegatingDataSource(manager.getDataSource()));
          other.execute("INSERT INTO Seat VALUES (0); INSERT INTO Ledger VALUES (1, 0);"
              + "INSERT INTO Account (id, balance, seat_id) VALUES (1, 0, 0), (2, 0, 0), (3, 0, NULL)");
          try (EntityManager view = factory.createEntityManager()) {
            TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(view));
            work.accept(new Request(view, new TransactionTemplate(manager), context.getBean(Client.class), other));
          } finally {
            TransactionSynchronizationManager.unbindResource(factory);
          }
        });
  }

  @Test
  void aFindUnderTheLockReturnsCurrentData() {
    inRequest(request -> {
      Account unchanged = request.find(2);
      Stream.of(1, 3).forEach(request::find);
      unchanged.balance = 7;
      request.other.execute("UPDATE Account SET balance = 10 WHERE id = 1; DELETE FROM Account WHERE id = 3");
      request.locked(() -> request.transaction.executeWithoutResult(status -> request.find(1).balance++));
      assertThat(request.find(3)).isNull();
      request.other.execute("UPDATE Account SET balance = balance + 10 WHERE id = 1");
      request.transaction.executeWithoutResult(status -> request.locked(() -> request.find(1).balance++));
      assertThat(request.other.queryForList("SELECT balance FROM Account ORDER BY id", Integer.class))
          .as("[broken promise] a lost update").containsExactly(22, 7);
      assertThat(unchanged.loads).isOne();
    });
  }

  @Test
  void aStaleEntityWithAChangeOfItsOwnIsRefused() {
    inRequest(request -> {
      request.find(1).balance++;
      request.other.execute("UPDATE Account SET balance = 10");
      assertThatThrownBy(() -> request.locked(() -> {})).isInstanceOf(OptimisticLockingFailureException.class)
          .hasMessageContaining("open-in-view");
      await().atMost(Redis.HANG_LIMIT).until(() -> request.client.list().isEmpty());
    });
  }

  @Test
  void aVersionStillRefusesAStaleWrite() {
    inRequest(request -> {
      Ledger read = request.entities.find(Ledger.class, 1);
      request.other.execute("UPDATE Ledger SET version = 1");
      assertThatThrownBy(
          () -> request.locked(() -> request.transaction.executeWithoutResult(status -> request.entities.remove(read))))
          .isInstanceOfAny(OptimisticLockingFailureException.class, OptimisticLockException.class);
    });
  }

  private static void book(TransactionTemplate transaction, Lock lock, EntityManager entities, Seat seat) {
    transaction.executeWithoutResult(status -> {
      lock.lock();
      entities.persist(seat);
      lock.unlock();
    });
  }
}
