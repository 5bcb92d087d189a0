package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import io.github.fencelock.Client;
import io.github.fencelock.LockLostException;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import jakarta.persistence.AttributeConverter;
import jakarta.persistence.CascadeType;
import jakarta.persistence.Column;
import jakarta.persistence.Convert;
import jakarta.persistence.ElementCollection;
import jakarta.persistence.Embeddable;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import jakarta.persistence.JoinColumn;
import jakarta.persistence.Lob;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.MapKeyColumn;
import jakarta.persistence.OneToMany;
import jakarta.persistence.OneToOne;
import jakarta.persistence.OrderColumn;
import jakarta.persistence.PostLoad;
import jakarta.persistence.PostPersist;
import jakarta.persistence.Transient;
import jakarta.persistence.Version;
import java.io.IOException;
import java.math.BigDecimal;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.hibernate.Hibernate;
import org.hibernate.Session;
import org.hibernate.SessionFactory;
import org.hibernate.annotations.Any;
import org.hibernate.annotations.AnyDiscriminatorValue;
import org.hibernate.annotations.AnyKeyJavaClass;
import org.hibernate.annotations.DynamicUpdate;
import org.hibernate.annotations.Filter;
import org.hibernate.annotations.FilterDef;
import org.hibernate.annotations.Formula;
import org.hibernate.annotations.JdbcTypeCode;
import org.hibernate.annotations.OptimisticLockType;
import org.hibernate.annotations.OptimisticLocking;
import org.hibernate.annotations.SQLRestriction;
import org.hibernate.annotations.SoftDelete;
import org.hibernate.type.SqlTypes;
import org.hibernate.type.descriptor.WrapperOptions;
import org.hibernate.type.descriptor.java.JavaType;
import org.hibernate.type.format.FormatMapper;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.ObjectOptimisticLockingFailureException;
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
    String note;
    Terms terms;
    Limit limit;
    @ManyToOne Seat seat;
    @OneToOne(cascade = CascadeType.ALL) Ledger ledger;
    @ElementCollection Set<String> tags;
  }

  @Embeddable
  static class Terms {
    String city;
    @Column(precision = 9, scale = 2) BigDecimal fee;
    Instant since;
    @ManyToOne Seat reserved;
  }

  @Embeddable
  record Limit(Integer daily, String currency) {}

  @Entity(name = "Ledger")
  static class Ledger {
    @Id int id;
    @OneToOne(mappedBy = "ledger") Account account;
    int total;
    @Version int version;
  }

  @Entity(name = "Stock")
  @DynamicUpdate
  @OptimisticLocking(type = OptimisticLockType.ALL)
  static class Stock {
    @Id int id;
    int total;
  }

  @Entity(name = "Remark")
  static class Remark {
    @Id int id;

    @Any
    @AnyKeyJavaClass(Integer.class)
    @AnyDiscriminatorValue(discriminator = "seat", entity = Seat.class)
    @Column(name = "kind")
    @JoinColumn(name = "subject")
    Object subject;
  }

  /** Has no {@code equals}. */
  static class Coins {
    int count;

    Coins(int count) {
      this.count = count;
    }
  }

  static class CoinsColumn implements AttributeConverter<Coins, Integer>, FormatMapper {
    @Override
    public Integer convertToDatabaseColumn(Coins coins) {
      return coins == null ? null : coins.count;
    }

    @Override
    public Coins convertToEntityAttribute(Integer count) {
      return count == null ? null : new Coins(count);
    }

    @Override
    public <T> T fromString(CharSequence json, JavaType<T> type, WrapperOptions options) {
      return type.getJavaTypeClass().cast(new Coins(Integer.parseInt(json.toString())));
    }

    @Override
    public <T> String toString(T coins, JavaType<T> type, WrapperOptions options) {
      return Integer.toString(((Coins) coins).count);
    }
  }

  @Entity(name = "Purse")
  static class Purse {
    @Id int id;
    int uses;
    @JdbcTypeCode(SqlTypes.JSON) Coins asJson;
    @Convert(converter = CoinsColumn.class) Coins converted;
  }

  @Entity(name = "Letter")
  static class Letter {
    @Id int id;
    @Lob String body;
  }

  @Entity(name = "Price")
  static class Price {
    @Id int id;
    int net;
    @Transient int gross;

    @PostLoad
    void loaded() {
      gross = 2 * net;
    }
  }

  @Entity(name = "Offer")
  @SQLRestriction("taken = 0")
  @FilterDef(name = "none")
  @Filter(name = "none", condition = "id < 0")
  static class Offer {
    @Id int id;
    int taken;
  }

  @Entity(name = "Shelf")
  static class Shelf {
    @Id int id;
    @Column(updatable = false) int stock;
    @Formula("2 * stock") int twice;
    @Transient boolean isNew = true;

    /** Hibernate gives each book a hidden property for this column, which no query can select. */
    @OneToMany
    @JoinColumn(name = "shelf", nullable = false)
    Set<Book> books;

    @PostLoad
    void loaded() {
      isNew = false;
    }
  }

  @Entity(name = "Book")
  static class Book {
    @Id int id;
  }

  @Entity(name = "Team")
  static class Team {
    @Id int id;
    @OneToMany(mappedBy = "team") List<Player> players;
    @OneToOne(mappedBy = "coached") Player coach;
    @OneToMany(mappedBy = "team") Set<Fan> fans;
    @OneToMany @JoinColumn(name = "lender", insertable = false, updatable = false) Set<Player> lent;
    @ElementCollection @OrderColumn(name = "place") List<String> wins;
    @ElementCollection @MapKeyColumn(name = "season") Map<Integer, Integer> points;
    @ElementCollection Set<Terms> offers;
    @ElementCollection @SoftDelete Set<String> mottos;
  }

  @Entity(name = "Player")
  @SQLRestriction("retired is null")
  static class Player {
    @Id int id;
    Integer lender;
    Integer retired;
    @ManyToOne Team team;
    @OneToOne Team coached;
  }

  @Entity(name = "Fan")
  @SoftDelete
  static class Fan {
    @Id int id;
    @ManyToOne Team team;
  }

  static class Jpa {
    @Bean
    LocalContainerEntityManagerFactoryBean entities(Environment environment) {
      String url = environment.getProperty("rows.url", "jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1");
      var factory = new LocalContainerEntityManagerFactoryBean();
      factory.setDataSource(new DriverManagerDataSource(url));
      factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      var types = Stream.of(Seat.class, Account.class, Terms.class, Limit.class, Ledger.class, Stock.class,
          Remark.class, Purse.class, Letter.class, Price.class, Offer.class, Shelf.class, Book.class, Team.class,
          Player.class, Fan.class);
      factory.setManagedTypes(PersistenceManagedTypes.of(types.map(Class::getName).toArray(String[]::new)));
      factory.setJpaPropertyMap(
          Map.of("hibernate.hbm2ddl.auto", "create", "hibernate.type.json_format_mapper", new CoinsColumn()));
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

    /** Stores two teams, and returns the first with all its collections. */
    Team loadTeam() {
      other.execute("""
          INSERT INTO Team VALUES (1), (2);
          INSERT INTO Player (id, team_id) VALUES (1, 1), (2, 1), (3, 2);
          INSERT INTO Team_wins (Team_id, place, wins) VALUES (1, 0, 'cup'), (1, 1, 'league');
          INSERT INTO Team_points (Team_id, season, points) VALUES (1, 2025, 30), (1, 2026, 40);
          INSERT INTO Team_offers (Team_id, city) VALUES (1, 'Bern'), (1, 'Oslo'), (1, NULL)""");
      Team team = findTeam();
      Stream.of(team.players, team.fans, team.lent, team.wins, team.points, team.offers, team.mottos)
          .forEach(Hibernate::initialize);
      return team;
    }

    Team findTeam() {
      return entities.find(Team.class, 1);
    }

    void locked(Runnable work) {
      try (var _ = client.lock("account").acquire()) {
        work.run();
      } catch (InterruptedException interrupted) {
        throw new AssertionError(interrupted);
      }
    }

    void commit(Runnable work) {
      transaction.executeWithoutResult(status -> work.run());
    }

    void commitLocked(Runnable work) {
      locked(() -> commit(work));
    }

    void assertRefused(Runnable work) {
      assertThatThrownBy(() -> commitLocked(work)).isExactlyInstanceOf(OptimisticLockingFailureException.class);
    }

    void depositElsewhere() {
      other.execute("UPDATE Account SET balance = balance + 10");
    }

    /** Returns these columns of the first account's row. */
    List<Object> stored(String columns) {
      return List.copyOf(other.queryForMap("SELECT " + columns + " FROM Account WHERE id = 1").values());
    }

    long statementsOf(Runnable work) {
      var statistics = entities.getEntityManagerFactory().unwrap(SessionFactory.class).getStatistics();
      statistics.setStatisticsEnabled(true);
      statistics.clear();
      work.run();
      return statistics.getPrepareStatementCount();
    }
  }

  private static void inRequest(Consumer<Request> work, String... properties) {
    new ApplicationContextRunner().withUserConfiguration(Jpa.class).withPropertyValues("fencelock.url=memory:")
        .withPropertyValues(properties)
        .withConfiguration(AutoConfigurations.of(FencelockAutoConfiguration.class)).run(context -> {
          var manager = context.getBean(JpaTransactionManager.class);
          var factory = context.getBean(EntityManagerFactory.class);
          var other = new JdbcTemplate(new DelegatingDataSource(manager.getDataSource()));
          other.execute("""
              INSERT INTO Seat VALUES (0), (1);
              INSERT INTO Stock (id, total) VALUES (1, 0);
              INSERT INTO Ledger (id, total, version) VALUES (1, 0, 0);
              INSERT INTO Account (id, balance, seat_id, city, reserved_id, ledger_id) VALUES (1, 0, 0, 'Bern', 0, 1);
              INSERT INTO Account (id, balance) VALUES (2, 0), (3, 0)""");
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
      Stream.of(1, 3).forEach(request::find);
      request.other.execute("UPDATE Account SET balance = 10, seat_id = 1, daily = 5");
      request.other.execute("DELETE FROM Account WHERE id = 3");
      request.commitLocked(() -> {
        request.find(1).balance++;
        assertThat(request.find(1).seat).isSameAs(request.entities.find(Seat.class, 1));
        assertThat(request.find(1).limit).isEqualTo(new Limit(5, null));
        assertThat(request.find(3)).isNull();
      });
      request.depositElsewhere();
      request.commit(() -> request.locked(() -> request.find(1).balance++));
      assertThat(request.stored("balance, seat_id")).as("[broken promise] a lost update").containsExactly(22, 1);
    });
  }

  @Test
  void aQueryAndAReferenceReturnCurrentData() {
    inRequest(request -> {
      request.find(1);
      request.depositElsewhere();
      request.commitLocked(
          () -> request.entities.createQuery("from Account where id = 1", Account.class).getSingleResult().balance++);
      request.depositElsewhere();
      request.commitLocked(() -> request.entities.getReference(Account.class, 1).balance++);
      assertThat(request.stored("balance")).containsExactly(22);
    });
  }

  @Test
  void anEntityOfTheCallersTransactionIsCurrentToo() {
    inRequest(request -> {
      request.commit(() -> {
        request.find(1);
        request.depositElsewhere();
        request.locked(() -> request.find(1).balance++);
      });
      assertThat(request.stored("balance")).containsExactly(11);
    });
  }

  @Test
  void everyKindOfAcquireMakesAFindCurrent() {
    inRequest(request -> {
      var lock = request.client.lock("account");
      var holder = lock.acquireAsync().join();
      var waiting = lock.acquireAsync();
      request.find(1);
      request.depositElsewhere();
      holder.close();
      try (var _ = waiting.join()) {
        assertThat(request.find(1).balance).isEqualTo(10);
      }
      request.depositElsewhere();
      try (var _ = assertDoesNotThrow(() -> request.client.lockAll("a", "b").acquire())) {
        assertThat(request.find(1).balance).isEqualTo(20);
      }
      request.depositElsewhere();
      lock.reentrant().lock(5, TimeUnit.MINUTES);
      assertThat(request.find(1).balance).isEqualTo(30);
      lock.reentrant().unlock();
    });
  }

  @Test
  void onlyTheFirstLookupOfAnOlderEntityUnderTheLockCostsAQuery() {
    inRequest(request -> {
      request.find(1);
      assertThat(request.statementsOf(() -> request.locked(() -> {}))).isZero();
      assertThat(request.statementsOf(() -> request.find(1))).isZero();
      request.locked(() -> {
        request.find(2);
        assertThat(request.statementsOf(() -> request.entities.find(Seat.class, 0))).isOne();
        assertThat(request.statementsOf(() -> request.entities.find(Seat.class, 0))).isZero();
        assertThat(request.statementsOf(() -> request.find(2))).isZero();
      });
      request.other.execute("INSERT INTO Seat SELECT X FROM SYSTEM_RANGE(2, 30)");
      Runnable query = () -> request.entities.createQuery("from Seat", Seat.class).getResultList();
      query.run();
      assertThat(request.statementsOf(() -> request.commitLocked(query))).as("a query among many entities").isOne();
    });
  }

  @Test
  void whatTheProgramHoldsStaysPartOfItsEntity() {
    inRequest(request -> {
      Set<String> tags = request.find(1).tags;
      Terms terms = request.find(1).terms;
      request.depositElsewhere();
      request.commitLocked(() -> {
        request.find(1).balance++;
        tags.add("new");
        terms.city = "Oslo";
      });
      assertThat(request.stored("balance, city")).containsExactly(11, "Oslo");
      assertThat(request.other.queryForList("SELECT tags FROM Account_tags", String.class)).containsExactly("new");
    });
  }

  @ParameterizedTest
  @ValueSource(strings = {"UPDATE Team_wins SET place = 1 - place", "UPDATE Team_points SET points = 70 - points",
      "UPDATE Team_offers SET city = 'Bern'", "INSERT INTO Player (id, team_id) VALUES (9, 1)",
      "UPDATE Player SET lender = 1", "UPDATE Player SET retired = 1 WHERE id = 2",
      "UPDATE Player SET lender = 1 WHERE id = 1", "DELETE FROM Player WHERE id = 1",
      "UPDATE Player SET team_id = 1", "UPDATE Player SET coached_id = 1 WHERE id = 3"})
  void aFindIsRefusedOnlyIfALoadedAssociationHasChanged(String change) {
    inRequest(request -> {
      Team team = request.loadTeam();
      request.entities.find(Player.class, 3);
      request.commitLocked(() -> {
        team.wins.add("final");
        request.findTeam();
        team.wins.remove("final");
      });
      request.other.execute(change);
      request.assertRefused(() -> {
        request.entities.find(Player.class, 1);
        request.findTeam();
      });
    });
  }

  @Test
  void aFindIsRefusedIfAnElementHasMovedByAHiddenColumn() {
    inRequest(request -> {
      request.other.execute("INSERT INTO Shelf VALUES (1, 0), (2, 0); INSERT INTO Book (id, shelf) VALUES (1, 1)");
      Hibernate.initialize(request.entities.find(Shelf.class, 1).books);
      request.other.execute("UPDATE Book SET shelf = 2");
      request.assertRefused(() -> request.entities.find(Shelf.class, 1));
    });
  }

  @Test
  void aFlushOfACollectionHidesNoChangeFromTheFind() {
    inRequest(request -> {
      Team team = request.loadTeam();
      request.other.execute("UPDATE Team_points SET points = points + 3");
      request.assertRefused(() -> {
        team.points.replaceAll((_, points) -> points + 1);
        request.entities.flush();
        request.findTeam();
      });
    });
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void theProgramsOwnChangesOfAnAssociationAreNotRefused(boolean setsBothSides) {
    inRequest(request -> {
      Team team = request.loadTeam();
      var coach = new Player();
      coach.team = team;
      coach.coached = new Team();
      coach.lender = coach.coached.id = 1;
      request.commitLocked(() -> {
        request.entities.persist(coach);
        team.players.getFirst().team = null;
        team.players.getLast().retired = 1;
        team.offers.add(new Terms());
        request.entities.flush();
        request.entities.createQuery("from Player where id < 3", Player.class).getResultList();
        if (setsBothSides) {
          team.players.add(team.coach = coach);
        }
        assertThat(request.findTeam().players).hasSize(setsBothSides ? 3 : 2);
      });
      assertDoesNotThrow(() -> request.commitLocked(request::findTeam));
    });
  }

  @Test
  void aChangeOfTheProgramSurvivesTheFind() {
    inRequest(request -> {
      request.find(1).note = "ours";
      request.depositElsewhere();
      request.commitLocked(() -> request.find(1).balance++);
      assertThat(request.stored("balance, note")).containsExactly(11, "ours");
    });
  }

  @ParameterizedTest
  @ValueSource(strings = {"flush", "native query", "query of other changes", "commit"})
  void aFlushBeforeTheFindWritesNoOldValues(String cause) {
    inRequest(request -> {
      request.find(1).note = "ours";
      request.depositElsewhere();
      request.locked(() -> {
        request.commit(() -> {
          switch (cause) {
            case "flush" -> request.entities.flush();
            case "native query" -> request.entities.createNativeQuery("SELECT 1").getSingleResult();
            case "query of other changes" -> {
              request.entities.find(Stock.class, 1).total++;
              request.entities.createQuery("from Stock", Stock.class).getResultList();
            }
            default -> assertThat(cause).isEqualTo("commit");
          }
        });
        request.commit(() -> request.find(1).balance++);
      });
      assertThat(request.stored("balance, note")).containsExactly(11, "ours");
    });
  }

  @Test
  void aFindUpdatesWhatOnlyTheDatabaseWrites() {
    inRequest(request -> {
      request.other.execute("INSERT INTO Shelf (id, stock) VALUES (1, 1)");
      request.other.execute("INSERT INTO Book (id, shelf) VALUES (1, 1)");
      request.entities.find(Shelf.class, 1);
      request.entities.find(Book.class, 1);
      request.other.execute("UPDATE Shelf SET stock = 2");
      request.commitLocked(() -> {
        Shelf shelf = request.entities.find(Shelf.class, 1);
        assertThat(List.of(shelf.stock, shelf.twice)).containsExactly(2, 4);
        assertThat(request.entities.find(Book.class, 1)).isNotNull();
      });
    });
  }

  @Test
  void aRefreshLiftsTheRefusalForGood() {
    inRequest(request -> {
      Ledger ledger = request.entities.find(Ledger.class, 1);
      request.other.execute("UPDATE Ledger SET total = 10, version = 1");
      request.commitLocked(() -> {
        request.entities.refresh(request.entities.find(Ledger.class, 1));
        ledger.total++;
        request.entities.flush();
        request.entities.clear();
      });
      assertThat(request.other.queryForObject("SELECT total FROM Ledger", Integer.class)).isEqualTo(11);
    });
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void aFlushUnderALaterLockReadsTheRowAgain(boolean isByQuery) {
    inRequest(request -> {
      request.commit(() -> {
        request.find(1).note = "ours";
        try (var _ = request.client.lock("books").acquireAsync().join()) {
          request.entities.createQuery("from Book", Book.class).getResultList();
        }
        request.depositElsewhere();
        request.locked(() -> {
          request.entities.persist(new Letter());
          if (isByQuery) {
            request.entities.createQuery("from Letter", Letter.class).getResultList();
          } else {
            request.entities.flush();
          }
          request.find(1).balance++;
        });
      });
      assertThat(request.stored("balance, note")).containsExactly(11, "ours");
    });
  }

  @Test
  void anUnflushedChangeIsReadOnceForAllLocks() {
    inRequest(request -> request.commit(() -> {
      request.entities.find(Stock.class, 1).total++;
      var counts = Stream.of("a", "b").map(name -> request.statementsOf(() -> {
        try (var _ = request.client.lock(name).acquireAsync().join()) {
          request.entities.createQuery("from Book", Book.class).getResultList();
        }
      }));
      assertThat(counts).containsExactly(2L, 1L);
    }));
  }

  @Test
  void aClearedSessionStillRefusesItsStaleFind() {
    inRequest(request -> {
      request.entities.find(Ledger.class, 1);
      request.other.execute("UPDATE Ledger SET total = 10, version = 1");
      request.assertRefused(() -> {
        int total = request.entities.find(Ledger.class, 1).total;
        request.entities.createQuery("update Ledger set total = ?1").setParameter(1, total + 1).executeUpdate();
        request.entities.clear();
      });
      assertThat(request.other.queryForObject("SELECT total FROM Ledger", Integer.class)).isEqualTo(10);
    });
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void aPropertyThatBothSidesHaveChangedIsRefused(boolean isFlushedFirst) {
    inRequest(request -> {
      Account account = request.find(1);
      request.depositElsewhere();
      request.assertRefused(() -> {
        account.balance++;
        if (isFlushedFirst) {
          request.entities.createQuery("from Account", Account.class).getResultList();
        }
        request.find(1);
      });
      assertThat(request.stored("balance")).containsExactly(10);
    });
  }

  @ParameterizedTest
  @ValueSource(strings = {"converted = 10", "asJson = JSON '10'"})
  void aValueWithoutEqualsIsRefusedOnlyIfItsColumnHasChanged(String change) {
    inRequest(request -> {
      request.other.execute("INSERT INTO Purse (id, uses, converted, asJson) VALUES (1, 0, 0, JSON '0')");
      request.entities.find(Purse.class, 1).converted.count++;
      request.other.execute("UPDATE Purse SET uses = 10");
      request.commitLocked(() -> request.entities.find(Purse.class, 1).uses++);
      assertThat(request.other.queryForObject("SELECT uses + converted FROM Purse", Integer.class)).isEqualTo(12);
      request.other.execute("UPDATE Purse SET " + change);
      request.assertRefused(() -> request.entities.find(Purse.class, 1));
    });
  }

  @Test
  void anEntityWithPostLoadIsRefusedOnlyIfItsRowHasChanged() {
    inRequest(request -> {
      request.other.execute("INSERT INTO Price (id, net) VALUES (1, 1)");
      Price price = request.entities.find(Price.class, 1);
      request.commitLocked(() -> request.entities.find(Price.class, 1));
      request.other.execute("UPDATE Price SET net = 2");
      request.commitLocked(() -> request.entities.refresh(request.entities.find(Price.class, 1)));
      request.commitLocked(() -> assertThat(request.entities.find(Price.class, 1).gross).isEqualTo(4));
      request.other.execute("UPDATE Price SET net = 3");
      request.commitLocked(() -> request.entities.createQuery("from Price", Price.class).getResultList());
      assertThat(price.net).as("a query is never refused, and sets what it can").isEqualTo(3);
      request.assertRefused(() -> request.entities.find(Price.class, 1));
    });
  }

  @Test
  void aRestrictionHidesARowFromAFindAndAFilterDoesNot() {
    inRequest(request -> {
      request.other.execute("INSERT INTO Offer (id, taken) VALUES (1, 0), (2, 0)");
      Stream.of(1, 2).forEach(id -> request.entities.find(Offer.class, id));
      request.entities.unwrap(Session.class).enableFilter("none");
      request.other.execute("UPDATE Offer SET taken = 1 WHERE id = 1");
      request.commitLocked(() -> {
        assertThat(request.entities.find(Offer.class, 1)).isNull();
        assertThat(request.entities.find(Offer.class, 2)).isNotNull();
        assertThat(request.entities.createQuery("from Offer", Offer.class).getResultList()).isEmpty();
      });
      request.commit(() -> request.entities.find(Offer.class, 2).taken = 1);
      request.assertRefused(() -> request.entities.find(Offer.class, 2));
    });
  }

  @Test
  void aLargeObjectIsReadWithoutATransaction() throws IOException {
    try (var postgres = new Postgres()) {
      inRequest(request -> {
        request.other.execute("INSERT INTO Letter (id, body) VALUES (1, lo_from_bytea(0, 'old'))");
        request.commit(() -> request.entities.find(Letter.class, 1));
        request.locked(() -> assertThat(request.entities.find(Letter.class, 1).body).isEqualTo("old"));
        request.other.execute("UPDATE Letter SET body = lo_from_bytea(0, 'new')");
        request.locked(() -> assertThat(request.entities.find(Letter.class, 1).body).isEqualTo("new"));
        request.entities.unwrap(Session.class).doWork(connection -> assertThat(connection.getAutoCommit()).isTrue());
      }, "rows.url=" + postgres.jdbcUrl());
    }
  }

  @Test
  void aColumnsRoundingIsNoChange() {
    inRequest(request -> {
      Terms terms = request.find(1).terms;
      request.commit(() -> {
        terms.fee = new BigDecimal("1.005");
        terms.since = Instant.ofEpochSecond(1_700_000_000, 123_456_789);
      });
      request.find(1).note = "ours";
      request.commitLocked(() -> request.find(1).balance++);
      assertThat(request.stored("balance, note")).containsExactly(1, "ours");
    });
  }

  @ParameterizedTest
  @ValueSource(classes = {Account.class, Ledger.class, Stock.class})
  void aFindThatCannotBeMadeCurrentIsRefusedUntilARefresh(Class<?> type) {
    inRequest(request -> {
      Runnable find = () -> request.entities.find(type, 1);
      Runnable change = () -> request.other.execute("UPDATE Account SET city = city || '!';"
          + "UPDATE Ledger SET version = version + 1; UPDATE Stock SET total = total + 1");
      find.run();
      request.locked(find);
      change.run();
      request.commitLocked(() -> request.entities.refresh(request.entities.find(type, 1)));
      change.run();
      try (var _ = request.client.lock("account").untilCommit(false).acquireAsync().join()) {
        find.run();
      }
      for (Runnable work : List.<Runnable>of(find, () -> request.commit(find))) {
        assertThatThrownBy(() -> request.locked(work)).isInstanceOf(OptimisticLockingFailureException.class)
            .hasMessageContainingAll("\"account\"", "untilCommit(false)");
      }
    });
  }

  @Test
  void anEntityThatHasNoSnapshotIsStillFound() {
    inRequest(request -> {
      Remark remark = new Remark();
      request.commit(() -> request.entities.persist(remark));
      request.locked(() -> assertThat(request.entities.find(Remark.class, 0)).isSameAs(remark));
    });
  }

  @Test
  void aVersionStillRefusesAStaleWrite() {
    inRequest(request -> {
      Ledger ledger = request.find(1).ledger;
      request.other.execute("UPDATE Account SET balance = 10; UPDATE Ledger SET total = 1, version = 1");
      assertThatThrownBy(() -> request.commitLocked(() -> {
        request.find(1);
        request.entities.createQuery("from Ledger", Ledger.class).getResultList();
        ledger.total = 1;
      })).isInstanceOf(ObjectOptimisticLockingFailureException.class);
    });
  }

  @Test
  void optimisticLockingWithoutAVersionStillRefusesAStaleWrite() {
    inRequest(request -> {
      Stock stock = request.entities.find(Stock.class, 1);
      request.other.execute("UPDATE Stock SET total = 1");
      assertThatThrownBy(() -> request.commitLocked(() -> {
        request.entities.createQuery("from Stock", Stock.class).getResultList();
        stock.total = 1;
      })).isInstanceOf(ObjectOptimisticLockingFailureException.class);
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
