package io.github.fencelock;

import static java.util.concurrent.TimeUnit.DAYS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The contract of `java.util.concurrent.locks`, on a store that needs no server. */
class ThreadLockTest {
  @TempDir Path folder;
  private String url;
  private Client client;
  private ThreadLock lock;

  @BeforeEach
  void connect() throws InterruptedException {
    url = "file:" + folder.resolve("locks");
    client = Fencelock.connect(url);
    lock = client.lock("a").reentrant();
  }

  @AfterEach
  void close() {
    client.close();
  }

  private static <T> T onAnotherThread(Callable<T> work) throws Exception {
    FutureTask<T> task = new FutureTask<>(work);
    new Thread(task).start();
    return task.get();
  }

  private static boolean isFreeFor(ThreadLock lock) throws Exception {
    return onAnotherThread(() -> {
      boolean isFree = lock.tryLock();
      if (isFree) {
        lock.unlock();
      }
      return isFree;
    });
  }

  private void awaitWaiters(long count) throws InterruptedException {
    while (client.inspect("a").getWaiters() != count) {
      Thread.sleep(1);
    }
  }

  private Thread queued(Runnable task, int place) throws InterruptedException {
    Thread thread = new Thread(task);
    thread.start();
    awaitWaiters(place);
    return thread;
  }

  @Test
  void aThreadLocksAgainByAnyObjectAndUnlocksAsOften() throws Exception {
    lock.lock();
    long fence = lock.getFence();
    assertTrue(client.lock("a").reentrant().tryLock());
    assertEquals(2, lock.getHoldCount());
    assertEquals(fence, lock.getHold().getLease().getFence());
    assertFalse(client.lock("a").reentrant(new Holds()).tryLock());
    lock.unlock();
    assertFalse(isFreeFor(lock));
    assertTrue(lock.isLocked());
    lock.unlock();
    assertFalse(lock.isLocked());
    assertThrows(IllegalMonitorStateException.class, lock::unlock);
    assertThrows(IllegalMonitorStateException.class, lock::getFence);
    assertThrows(UnsupportedOperationException.class, lock::newCondition);
  }

  @Test
  void anotherThreadCannotUnlock() throws Exception {
    lock.lock();
    onAnotherThread(() -> assertThrows(IllegalMonitorStateException.class, lock::unlock));
    assertFalse(onAnotherThread(() -> lock.tryLock(20, MILLISECONDS) || lock.tryLock(-1, DAYS)));
    assertTrue(lock.isHeldByCurrentThread());
  }

  @Test
  void lockKeepsItsPlaceAndTheInterrupt() throws Exception {
    lock.lock();
    Callable<Long> work = () -> {
      lock.lock();
      long fence = lock.getFence();
      lock.unlock();
      return Thread.interrupted() ? -fence : fence;
    };
    FutureTask<Long> first = new FutureTask<>(work);
    FutureTask<Long> second = new FutureTask<>(work);
    Thread interrupted = queued(first, 1);
    queued(second, 2);
    interrupted.interrupt();
    lock.unlock();
    assertTrue(first.get() < 0 && -first.get() < second.get());
  }

  @Test
  void anInterruptEndsOnlyTheCallsThatDeclareIt() throws Exception {
    Thread.currentThread().interrupt();
    assertTrue(lock.tryLock());
    assertTrue(lock.isLocked());
    assertThrows(InterruptedException.class, lock::lockInterruptibly);
    assertFalse(Thread.currentThread().isInterrupted());
    Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, () -> lock.tryLock(1, SECONDS));
    assertEquals(1, lock.getHoldCount());

    FutureTask<Boolean> waiter = new FutureTask<>(() -> lock.tryLock(Long.MAX_VALUE, DAYS));
    queued(waiter, 1).interrupt();
    assertInstanceOf(InterruptedException.class, assertThrows(ExecutionException.class, waiter::get).getCause());
    awaitWaiters(0);
  }

  @Test
  void aLossIsReportedAndLockingAcquiresANewLease() throws Exception {
    for (boolean locksAgain : new boolean[] {false, true}) {
      lock.lock();
      long fence = lock.getFence();
      CompletableFuture<LossReason> lost = new CompletableFuture<>();
      lock.getHold().getLease().onLost(lost::complete);
      assertTrue(lock.forceUnlock());
      lost.get();
      assertFalse(lock.isHeldByCurrentThread());
      if (locksAgain) {
        lock.lock();
        assertTrue(lock.getFence() > fence);
        lock.unlock();
      }
      Throwable cause = assertThrows(IllegalMonitorStateException.class, lock::unlock).getCause();
      assertEquals(!locksAgain, cause instanceof LockLostException);
    }
  }

  @Test
  void aLeaseTimeIsAnExpiry() throws Exception {
    assertTrue(lock.tryLock(MINUTES.toMillis(5), 500, MILLISECONDS));
    assertTrue(onAnotherThread(() -> lock.tryLock(1, MINUTES)));
    assertFalse(lock.isHeldByCurrentThread());
    Throwable cause = assertThrows(IllegalMonitorStateException.class, lock::unlock).getCause();
    assertEquals(LossReason.EXPIRED, assertInstanceOf(LockLostException.class, cause).getReason());
    assertTrue(lock.isLocked());
  }

  @Test
  void aLeaseTimeRestartsAndOutlivesTheClient() throws Exception {
    lock.lock(1, MINUTES);
    lock.unlock();
    assertEquals(-2, lock.remainTimeToLive());
    lock.lock(1, MINUTES);
    lock.lock(10, MINUTES);
    assertThrows(InvalidArgumentException.class, () -> lock.lock(2, DAYS));
    assertEquals(2, lock.getHoldCount());
    client.close();
    client = Fencelock.connect(url);
    assertTrue(client.lock("a").reentrant().remainTimeToLive() > MINUTES.toMillis(5));
  }

  @Test
  void theLossOfALockWithALeaseTimeIsNoticed() throws Exception {
    try (Client other = Fencelock.connect(url)) {
      lock.lock(10, MINUTES);
      other.forceRelease("a");
      assertFalse(lock.isHeldByCurrentThread(), "[broken promise] the thread believes in a lock that was taken away");
      lock.lock(10, MINUTES);
      other.forceRelease("a");
      assertEquals(LossReason.REFUSED, assertThrows(LockLostException.class, lock.getHold()::check).getReason());
    }
  }

  @Test
  void maxHoldLimitsALeaseTime() {
    client.lock("a").maxHold(Duration.ofMinutes(1)).reentrant().lock(10, MINUTES);
    assertTrue(lock.isHeldByCurrentThread() && lock.remainTimeToLive() <= MINUTES.toMillis(1));
  }

  @Test
  void messagesEscapeControlCharacters() throws Exception {
    Lock odd = client.lock("a\n\033[2J");
    ThreadLock forged = odd.reentrant();
    List<String> texts = new ArrayList<>(List.of(odd.toString(), forged.toString()));
    texts.add(assertThrows(IllegalMonitorStateException.class, forged::unlock).getMessage());
    odd.shared(true).reentrant().lock(1, MINUTES);
    texts.add(assertThrows(WouldDeadlockException.class, forged::lock).getMessage());
    Hold hold = odd.shared(true).reentrant().getHold();
    forged.forceUnlock();
    texts.add(assertThrows(IllegalMonitorStateException.class, odd.shared(true).reentrant()::unlock).getMessage());
    texts.add(assertThrows(NotHeldException.class, hold::check).getMessage());
    texts.forEach(text -> assertTrue(text.contains("a\\n\\u{1b}[2J"), text));
  }

  @Test
  void zooKeeperRefusesALeaseTimeBeforeItConnects() throws Exception {
    try (ServerSocket silent = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
      String zooKeeper = "zookeeper://127.0.0.1:" + silent.getLocalPort() + "/locks";
      ThreadLock there = Fencelock.shared(zooKeeper).lock("a").reentrant();
      assertThrows(UnsupportedException.class, () -> there.lock(1, MINUTES));
    }
  }

  @Test
  void locksThatAreNeverUnlockedAreForgotten() throws Exception {
    lock.lock(300, MILLISECONDS);
    onAnotherThread(() -> lock.tryLock(1, MINUTES));
    assertNotNull(lock.getHold());
    for (int number = 0; number < 64; number++) {
      client.lock("name-" + number).reentrant().lock(1, MINUTES);
    }
    assertNull(lock.getHold());
    assertTrue(client.lock("name-0").reentrant().isHeldByCurrentThread());
  }

  @Test
  void aReaderReadsAgainWhileAWriterWaitsButCannotWrite() throws Exception {
    ThreadReadWriteLock both = client.lock("a").reentrantReadWrite();
    both.readLock().lock();
    assertTrue(isFreeFor(both.readLock()));
    FutureTask<Boolean> writer = new FutureTask<>(() -> both.writeLock().tryLock(1, DAYS));
    queued(writer, 1);
    both.readLock().lock();
    assertThrows(WouldDeadlockException.class, both.writeLock()::lock);
    assertFalse(both.writeLock().tryLock(1, DAYS));
    assertThrows(IllegalMonitorStateException.class, both.writeLock()::unlock);
    both.readLock().unlock();
    both.readLock().unlock();
    assertTrue(writer.get());
  }

  @Test
  void aWriterBecomesAReaderWithoutAGap() throws Exception {
    ThreadReadWriteLock both = client.lock("a").reentrantReadWrite();
    both.writeLock().lock();
    both.readLock().lock();
    both.writeLock().unlock();
    assertFalse(both.writeLock().isHeldByCurrentThread());
    assertFalse(isFreeFor(both.writeLock()));
    both.readLock().unlock();
    assertTrue(isFreeFor(both.writeLock()));
  }

  @Test
  void aSlotIsNotTheWholeLock() {
    client.lock("a").slots(2).reentrant().lock();
    assertThrows(WouldDeadlockException.class, lock::lock);
  }

  @Test
  void threadsLoseNoUpdates() throws Exception {
    int[] count = {0};
    Callable<Void> step = () -> {
      lock.lock(count[0] % 2, MINUTES);
      lock.lock(1, MINUTES);
      int seen = count[0];
      Thread.yield();
      count[0] = seen + 1;
      lock.unlock();
      lock.unlock();
      return null;
    };
    try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
      for (Future<Void> done : threads.invokeAll(Collections.nCopies(40, step))) {
        done.get();
      }
    }
    assertEquals(40, count[0]);
  }

  @Test
  void aSharedClientIsReusedAndStaysOpen() throws Exception {
    Client shared = Fencelock.shared("memory:");
    shared.close();
    assertSame(shared, Fencelock.shared("memory:"));
    assertTrue(isFreeFor(shared.lock("a").reentrant()));
    assertThrows(InvalidArgumentException.class, () -> Fencelock.shared(null));
    assertThrows(InvalidArgumentException.class, () -> Fencelock.connect(new Object()));
  }
}
