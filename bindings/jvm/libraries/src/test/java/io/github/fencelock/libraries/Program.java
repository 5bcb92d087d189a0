package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.fencelock.AcquireTimeoutException;
import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.Job;
import io.github.fencelock.Lease;
import io.github.fencelock.Leases;
import io.github.fencelock.Lock;
import io.github.fencelock.LockLostException;
import io.github.fencelock.NotHeldException;
import io.github.fencelock.UnsupportedException;
import io.github.fencelock.WouldDeadlockException;
import io.github.fencelock.spring.boot.CurrentLease;
import io.github.fencelock.spring.boot.Locked;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** One run of a program of conformance/transactions, whose README describes the statements. */
final class Program {
  record Statement(List<String> words, List<Statement> body) {
    /** Reads statements up to the end of their block. */
    static List<Statement> parse(Iterator<String> lines) {
      List<Statement> statements = new ArrayList<>();
      while (lines.hasNext()) {
        String line = lines.next().strip();
        if (line.equals("}")) {
          break;
        }
        if (!line.isEmpty() && !line.startsWith("#")) {
          List<String> words = List.of(line.replace(" {", "").split(" +"));
          statements.add(new Statement(words, line.endsWith("{") ? parse(lines) : List.of()));
        }
      }
      return statements;
    }
  }

  static class Decorated {
    @Locked("#{#name}")
    public void run(String name, Job body) throws Exception {
      body.run(CurrentLease.get());
    }
  }

  /** What a program runs on. {@code observer} and {@code reader} are the other client and the other connection. */
  record Stage(String url, Client observer, Decorated decorated, PlatformTransactionManager manager, JdbcTemplate sql,
      JdbcTemplate reader) {}

  private static final Map<String, Class<?>> ERRORS = Map.of(
      "raised", ArithmeticException.class, "acquire_timeout", AcquireTimeoutException.class,
      "would_deadlock", WouldDeadlockException.class, "not_held", NotHeldException.class,
      "lost", LockLostException.class, "unsupported", UnsupportedException.class);

  private final Stage stage;
  private final String id = UUID.randomUUID().toString();
  private final Map<String, Lease> latest = new ConcurrentHashMap<>();
  private final Queue<Lease> leases = new ConcurrentLinkedQueue<>();
  private final Queue<String> runs = new ConcurrentLinkedQueue<>();
  private final AtomicInteger hooks = new AtomicInteger();

  Program(Stage stage) {
    this.stage = stage;
    stage.sql.execute("TRUNCATE entry; UPDATE counter SET value = 0");
  }

  void run(List<Statement> statements, Client client) {
    for (Statement statement : statements) {
      try {
        execute(statement.words.getFirst(), statement.words.subList(1, statement.words.size()), statement.body, client);
      } catch (RuntimeException failure) {
        throw failure;
      } catch (Exception failure) {
        throw new AssertionError(statement.words.toString(), failure);
      }
    }
  }

  private void execute(String verb, List<String> words, List<Statement> body, Client client) throws Exception {
    String name = words.isEmpty() ? null : nameOf(words.getFirst());
    Job locked = lease -> {
      note(lease);
      run(body, client);
    };
    Job job = lease -> {
      runs.add(name);
      run(body, client);
    };
    switch (verb) {
      case "transaction" -> runIn(Propagation.REQUIRED, body, client);
      case "savepoint" -> runIn(Propagation.NESTED, body, client);
      case "after_commit" -> runAfterCommit(body, client);
      case "write" -> stage.sql.update("INSERT INTO entry DEFAULT VALUES");
      case "increment" -> stage.sql.update("UPDATE counter SET value = ?", counter(stage.sql) + 1);
      case "lock" -> {
        try (Lease lease = acquire(client.lock(name), words.subList(1, words.size()))) {
          locked.run(lease);
        }
      }
      case "decorated" -> stage.decorated.run(name, locked);
      case "acquire" -> note(client.lock(name).acquire());
      case "release" -> latest.get(name).release();
      case "detach" -> latest.get(name).detach();
      case "lock_all" -> {
        try (Leases set = client.lockAll(words.stream().map(this::nameOf).toArray(String[]::new)).acquire()) {
          set.forEach(this::note);
          run(body, client);
        }
      }
      case "once" -> client.once(name, "tick").run(job);
      case "every" -> client.every(name, Duration.ofHours(1)).run(job);
      case "own_client" -> {
        try (Client own = Fencelock.connect(stage.url)) {
          run(body, own);
        }
      }
      case "threads" -> runInThreads(Integer.parseInt(words.getFirst()), body, client);
      case "raise" -> throw new ArithmeticException("raised");
      case "force_release" -> stage.observer.forceRelease(name);
      case "await_free" -> await().atMost(Redis.HANG_LIMIT).until(() -> !isTaken(name));
      case "fails" -> {
        var failure = assertThatThrownBy(() -> run(body, client)).isInstanceOf(ERRORS.get(words.getFirst()));
        words.stream().skip(1).map(word -> word.replace("@", nameOf("")).replace("until_commit", "untilCommit"))
            .forEach(failure::hasMessageContaining);
      }
      case "taken", "free" -> words.forEach(
          word -> assertThat(isTaken(nameOf(word)) ? "taken" : "free").as(word).isEqualTo(verb));
      default -> assertThat(count(verb, name)).as(verb + words).hasToString(words.getLast());
    }
  }

  private long count(String what, String name) {
    return switch (what) {
      case "rows" -> stage.reader.queryForObject("SELECT count(*) FROM entry", Long.class);
      case "counter" -> counter(stage.reader);
      case "fences" -> leases.stream().filter(it -> it.getName().equals(name)).map(Lease::getFence).distinct().count();
      case "runs" -> Collections.frequency(runs, name);
      case "hooks" -> hooks.get();
      default -> throw new AssertionError("unknown statement " + what);
    };
  }

  private static Lease acquire(Lock plain, List<String> options) throws InterruptedException {
    Lock lock = plain;
    Duration timeout = null;
    for (String option : options) {
      String[] pair = option.split("=");
      switch (pair[0]) {
        case "shared" -> lock = lock.shared(true);
        case "slots" -> lock = lock.slots(Integer.parseInt(pair[1]));
        case "renew" -> lock = lock.renew(Boolean.parseBoolean(pair[1]));
        case "until_commit" -> lock = lock.untilCommit(Boolean.parseBoolean(pair[1]));
        case "ttl" -> lock = lock.ttl(Duration.ofMillis(Long.parseLong(pair[1])));
        case "max_hold" -> lock = lock.maxHold(Duration.ofMillis(Long.parseLong(pair[1])));
        case "timeout" -> timeout = Duration.ofMillis(Long.parseLong(pair[1]));
        default -> throw new AssertionError("unknown option " + option);
      }
    }
    return timeout == null ? lock.acquire() : lock.acquire(timeout);
  }

  private void runIn(Propagation propagation, List<Statement> body, Client client) {
    TransactionTemplate template = new TransactionTemplate(stage.manager);
    template.setPropagationBehavior(propagation.value());
    template.executeWithoutResult(status -> run(body, client));
  }

  private void runAfterCommit(List<Statement> body, Client client) {
    TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
      @Override
      public void afterCommit() {
        run(body, client);
        hooks.incrementAndGet();
      }
    });
  }

  private void runInThreads(int count, List<Statement> body, Client client) throws Exception {
    ExecutorService threads = Executors.newFixedThreadPool(count);
    try {
      Callable<Object> task = Executors.callable(() -> run(body, client));
      for (Future<Object> done : threads.invokeAll(Collections.nCopies(count, task))) {
        done.get();
      }
    } finally {
      threads.shutdown();
    }
  }

  private void note(Lease lease) {
    latest.put(lease.getName(), lease);
    leases.add(lease);
  }

  private String nameOf(String word) {
    return id + "-" + word;
  }

  private boolean isTaken(String name) {
    return stage.observer.lock(name).reentrant().isLocked();
  }

  private static long counter(JdbcTemplate sql) {
    return sql.queryForObject("SELECT value FROM counter", Long.class);
  }
}
