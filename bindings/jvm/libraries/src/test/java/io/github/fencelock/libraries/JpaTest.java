package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.fencelock.Client;
import io.github.fencelock.LockLostException;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import jakarta.persistence.PostPersist;
import jakarta.persistence.Transient;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.locks.Lock;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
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

  static class Jpa {
    @Bean
    LocalContainerEntityManagerFactoryBean entities() {
      var factory = new LocalContainerEntityManagerFactoryBean();
      factory.setDataSource(new DriverManagerDataSource("jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1"));
      factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      factory.setManagedTypes(PersistenceManagedTypes.of(Seat.class.getName()));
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

  private static void book(TransactionTemplate transaction, Lock lock, EntityManager entities, Seat seat) {
    transaction.executeWithoutResult(status -> {
      lock.lock();
      entities.persist(seat);
      lock.unlock();
    });
  }
}
