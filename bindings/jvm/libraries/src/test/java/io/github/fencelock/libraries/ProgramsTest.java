package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.params.provider.Arguments.argumentSet;

import com.zaxxer.hikari.HikariDataSource;
import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.libraries.Program.Statement;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.function.ThrowingSupplier;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Runs the table of conformance/transactions, with the data in PostgreSQL. */
class ProgramsTest {
  /** Where the locks are. Without a manager bean, the starter reports no transaction, as in a program without it. */
  enum Setup { REDIS, POSTGRES, REDIS_WITHOUT_MANAGER_BEAN }

  private static final Path TABLE = Path.of("../../../conformance/transactions/programs.txt");
  private static final Deque<AutoCloseable> OPENED = new ArrayDeque<>();
  private static final Map<Setup, Program.Stage> STAGES = new EnumMap<>(Setup.class);
  private static final Map<Setup, Client> CLIENTS = new EnumMap<>(Setup.class);

  private static <T extends AutoCloseable> T closeLater(T resource) {
    OPENED.push(resource);
    return resource;
  }

  @BeforeAll
  static void start(@TempDir Path folder) throws Exception {
    Redis redis = closeLater(new Redis(folder));
    Postgres postgres = closeLater(new Postgres());
    HikariDataSource pool = closeLater(new HikariDataSource());
    pool.setJdbcUrl(postgres.jdbcUrl());
    JdbcTemplate sql = new JdbcTemplate(pool);
    sql.execute("CREATE TABLE entry (id serial); CREATE TABLE counter AS SELECT 0 AS value");
    // Spring binds no transaction to this other DataSource.
    JdbcTemplate reader = new JdbcTemplate(new DelegatingDataSource(pool));
    for (Setup setup : Setup.values()) {
      String url = setup == Setup.POSTGRES ? postgres.url : "redis://" + redis.address();
      PlatformTransactionManager manager = new DataSourceTransactionManager(pool);
      var context = closeLater(new AnnotationConfigApplicationContext());
      context.getEnvironment().getPropertySources()
          .addFirst(new MapPropertySource("test", Map.of("fencelock.url", url, "fencelock.shutdown-grace", "0s")));
      context.register(Program.Decorated.class, FencelockAutoConfiguration.class);
      if (setup != Setup.REDIS_WITHOUT_MANAGER_BEAN) {
        context.registerBean(PlatformTransactionManager.class, () -> manager);
      }
      context.refresh();
      Client observer = closeLater(Fencelock.connect(url));
      CLIENTS.put(setup, context.getBean(Client.class));
      STAGES.put(setup,
          new Program.Stage(url, observer, context.getBean(Program.Decorated.class), manager, sql, reader));
    }
  }

  @AfterAll
  static void stop() throws Exception {
    while (!OPENED.isEmpty()) {
      OPENED.pop().close();
    }
  }

  private static Stream<Arguments> programs(boolean areSlow, Setup... setups) throws IOException {
    return Statement.parse(Files.readAllLines(TABLE).iterator()).stream()
        .filter(program -> program.words().contains("slow") == areSlow)
        .flatMap(program -> Stream.of(setups)
            .map(setup -> argumentSet(program.words().get(1) + " on " + setup, program, setup)));
  }

  static Stream<Arguments> quick() throws IOException {
    return programs(false, Setup.values());
  }

  static Stream<Arguments> slow() throws IOException {
    return programs(true, Setup.REDIS);
  }

  @ParameterizedTest
  @MethodSource
  void quick(Statement program, Setup setup) {
    try {
      new Program(STAGES.get(setup)).run(program.body(), CLIENTS.get(setup));
    } catch (RuntimeException | AssertionError failure) {
      // Maven's summary shows only the number of a case.
      throw new AssertionError(program.words().get(1) + " on " + setup + ": " + failure, failure);
    }
  }

  @ParameterizedTest
  @MethodSource
  void slow(Statement program, Setup setup) {
    quick(program, setup);
  }

  /** PostgreSQL answers the COMMIT of a failed transaction with a rollback, and the driver reports no error. */
  @ParameterizedTest
  @EnumSource
  void aCommitThatRollsBackFinishesNoJob(Setup setup) {
    Program.Stage stage = STAGES.get(setup);
    ThrowingSupplier<Boolean> job = () -> CLIENTS.get(setup).once("failed-" + setup, "tick").run(lease -> {});
    new TransactionTemplate(stage.manager()).executeWithoutResult(status -> {
      assertThat(assertDoesNotThrow(job)).isTrue();
      assertThatThrownBy(() -> stage.sql().execute("SELECT 1 / 0")).hasMessageContaining("division by zero");
    });
    assertThat(assertDoesNotThrow(job)).as("the job runs again").isTrue();
  }

  @ParameterizedTest
  @EnumSource
  void aListenersLockLastsAsLongAsItsUncommittedWrites(Setup setup) {
    Program.Stage stage = STAGES.get(setup);
    Client client = CLIENTS.get(setup);
    String name = "listener-" + setup;
    var transactions = new TransactionTemplate(stage.manager());
    List<Boolean> held = new ArrayList<>();
    transactions.executeWithoutResult(
        outer -> TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
          @Override
          public void afterCompletion(int outcome) {
            assertDoesNotThrow(() -> client.lock(name).acquire().close());
            held.add(!assertDoesNotThrow(() -> client.inspect(name)).getHolders().isEmpty());
            for (int call = 0; call < 2; call++) {
              transactions.executeWithoutResult(joined -> {
                stage.sql().execute("UPDATE counter SET value = value");
                assertDoesNotThrow(() -> client.lock(name).acquire().close());
              });
            }
            held.add(!assertDoesNotThrow(() -> client.inspect(name)).getHolders().isEmpty());
          }
        }));
    assertThat(held).as("[broken promise] held without a write, and after one").containsExactly(false, true);
    assertDoesNotThrow(() -> client.lock(name).tryAcquire().orElseThrow().close());
  }
}
