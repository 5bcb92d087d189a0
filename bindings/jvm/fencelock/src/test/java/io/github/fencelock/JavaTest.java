package io.github.fencelock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.TreeSet;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests the Java API on the file backend, which needs no server. */
class JavaTest {
  @TempDir Path folder;
  private Client client;

  @BeforeEach
  void connect() throws InterruptedException {
    client = Fencelock.connect("file:" + folder.resolve("locks"));
  }

  @AfterEach
  void close() {
    client.close();
  }

  private void awaitWaiters(long count) throws InterruptedException {
    while (client.inspect("a").getWaiters() != count) {
      Thread.sleep(1);
    }
  }

  @Test
  void aLeaseIsHeldUntilItsScopeEnds() throws InterruptedException {
    Lock lock = client.lock("a").ttl(Duration.ofMinutes(5));
    long fence;
    try (Lease lease = lock.acquire(Duration.ofMinutes(5))) {
      assertTrue(lease.isHeld());
      assertTrue(lock.tryAcquire().isEmpty());
      fence = lease.getFence();
    }
    Lease next = lock.tryAcquire().orElseThrow();
    assertTrue(next.getFence() > fence);
    next.release();
    next.close();
    assertFalse(next.isHeld());
    assertThrows(NotHeldException.class, next::release);
    assertThrows(NotHeldException.class, next::check);
  }

  @Test
  void anAsynchronousReleaseFailsItsFuture() throws InterruptedException {
    Lease lease = client.lock("a").acquire();
    CompletableFuture<LossReason> lost = new CompletableFuture<>();
    lease.onLost(lost::complete);
    client.forceRelease("a");
    lost.join();
    CompletableFuture<Void> first = lease.releaseAsync();
    CompletableFuture<Void> second = lease.releaseAsync();
    assertEquals(LockLostException.class, assertThrows(CompletionException.class, first::join).getCause().getClass());
    assertEquals(NotHeldException.class, assertThrows(CompletionException.class, second::join).getCause().getClass());
  }

  @Test
  void anInterruptLeavesTheQueue() throws InterruptedException {
    try (Lease held = client.lock("a").acquire()) {
      AtomicReference<Throwable> ended = new AtomicReference<>();
      Thread waiter =
          new Thread(
              () -> ended.set(assertThrows(InterruptedException.class, client.lock("a")::acquire)));
      waiter.start();
      awaitWaiters(1);
      waiter.interrupt();
      waiter.join();
      assertEquals(InterruptedException.class, ended.get().getClass());
      awaitWaiters(0);
      Thread.currentThread().interrupt();
      assertThrows(InterruptedException.class, client.lock("b")::acquire);
    }
  }

  @Test
  void aTimeoutNamesTheLock() throws InterruptedException {
    try (Lease held = client.lock("a").acquire()) {
      AcquireTimeoutException late =
          assertThrows(
              AcquireTimeoutException.class,
              () -> client.lock("a").acquire(Duration.ofMillis(50)));
      assertTrue(late.isRetryable());
      assertEquals("a", late.getLock());
      assertTrue(late.getMessage().contains("\"a\""), late.getMessage());
    }
  }

  @Test
  void aFutureIsCompletedOrCancelled() throws InterruptedException {
    Lease held = client.lock("a").acquireAsync().join();
    CompletableFuture<Lease> cancelled = client.lock("a").acquireAsync();
    CompletableFuture<Lease> next = client.lock("a").acquireAsync();
    awaitWaiters(2);
    cancelled.cancel(true);
    assertThrows(CancellationException.class, cancelled::join);
    awaitWaiters(1);
    CompletionException late =
        assertThrows(
            CompletionException.class,
            () -> client.lock("a").acquireAsync(Duration.ofMillis(10)).join());
    assertEquals(AcquireTimeoutException.class, late.getCause().getClass());
    held.release();
    next.join().release();
  }

  @Test
  void aLossIsReportedWithItsReason() throws InterruptedException {
    CompletableFuture<LossReason> reported = new CompletableFuture<>();
    Lease lease = client.lock("a").maxHold(Duration.ofMillis(100)).acquire();
    lease.onLost(reported::complete);
    assertEquals(LossReason.MAX_HOLD, reported.join());
    assertEquals(LossReason.MAX_HOLD, lease.getLostReason());
    LockLostException lost = assertThrows(LockLostException.class, lease::close);
    assertEquals(LossReason.MAX_HOLD, lost.getReason());
    lease.close();
    assertEquals(LossReason.MAX_HOLD, lease.getLostReason());
  }

  @Test
  void aSetTakesNamesOrLocks() throws InterruptedException {
    List<Locks> sets = List.of(
        client.lockAll("a", "b"),
        client.lockAll(List.of("a", "b")),
        client.lockAll(new TreeSet<>(List.of("b", "a", "b"))),
        client.lockAll(List.of(client.lock("a"), client.lock("b"))));
    for (Locks set : sets) {
      try (Leases leases = set.acquire()) {
        assertEquals(List.of("a", "b"), leases.stream().map(Lease::getName).toList());
      }
    }
    assertThrows(InvalidArgumentException.class, () -> client.lockAll());
    assertThrows(InvalidArgumentException.class, () -> client.lockAll(List.of()));
    assertThrows(InvalidArgumentException.class, () -> client.lockAll(List.of(1, 2)));
    assertThrows(InvalidArgumentException.class, () -> client.lockAll("a", "a").acquire());
  }

  @Test
  void badInputIsRefused() {
    for (Lock lock :
        new Lock[] {
          client.lock(""),
          client.lock("x".repeat(513)),
          client.lock("a").ttl(Duration.ZERO),
          client.lock("a").ttl(Duration.ofSeconds(-1)),
          client.lock("a").linger(Duration.ofSeconds(5)),
          client.lock("a").label("x".repeat(129)),
        }) {
      assertThrows(InvalidArgumentException.class, lock::acquire);
    }
    assertThrows(InvalidArgumentException.class, () -> Fencelock.connect("http://localhost"));
    assertThrows(UnavailableException.class, () -> Fencelock.connect(closedUrl()));
  }

  /** Returns the URL of a port that was just bound and closed, so that it refuses connections. */
  private static String closedUrl() throws IOException {
    try (ServerSocket listener = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
      return "redis://127.0.0.1:" + listener.getLocalPort();
    }
  }
}
