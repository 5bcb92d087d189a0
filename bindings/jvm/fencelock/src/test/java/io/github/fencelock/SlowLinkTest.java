package io.github.fencelock;

import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.File;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.FutureTask;
import java.util.function.Supplier;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Tests a `ThreadLock` and futures on a private Redis, behind a proxy that delays the responses. */
class SlowLinkTest {
  /** Outlasts the hang limit. */
  private static final Duration LONG_TIME = Duration.ofMinutes(5);

  /** The proxy forwards no response while a thread holds this monitor. */
  private final Object gate = new Object();

  private volatile long delay;
  private InetAddress host;
  private int port;
  private ServerSocket proxy;
  private Process server;
  private Client near;
  private Client far;

  @BeforeEach
  void connect() throws Exception {
    host = InetAddress.getByName("127.0.0.1");
    proxy = new ServerSocket(0, 50, host);
    try (ServerSocket free = new ServerSocket(0, 1, host)) {
      port = free.getLocalPort();
    }
    server = new ProcessBuilder("redis-server", "--bind", "127.0.0.1", "--port", "" + port, "--save", "")
        .redirectOutput(ProcessBuilder.Redirect.DISCARD)
        .start();
    while (!listens()) {
      Thread.sleep(5);
    }
    skipFirstPause();
    background(() -> {
      while (true) {
        serve(proxy.accept(), new Socket(host, port));
      }
    });
    ClientOptions patient = new ClientOptions().connectTimeout(LONG_TIME).responseTimeout(LONG_TIME);
    near = Fencelock.connect("redis://127.0.0.1:" + port, patient);
    far = Fencelock.connect("redis://127.0.0.1:" + proxy.getLocalPort(), patient);
  }

  @AfterEach
  void stop() throws Exception {
    delay = 0;
    try {
      far.close();
      near.close();
      proxy.close();
    } finally {
      server.destroyForcibly().waitFor();
    }
  }

  /** Loads the script that a server has once its first recovery pause is over. */
  private void skipFirstPause() throws Exception {
    Process load = new ProcessBuilder("redis-cli", "-p", "" + port, "-x", "script", "load")
        .redirectInput(new File("../../../core/src/protocol/redis/lua/pause.lua"))
        .start();
    assertEquals(0, load.waitFor());
  }

  private boolean listens() {
    try {
      new Socket(host, port).close();
      return true;
    } catch (IOException refused) {
      return false;
    }
  }

  private static <T> FutureTask<T> background(Callable<T> work) {
    FutureTask<T> task = new FutureTask<>(work);
    Thread thread = new Thread(task);
    thread.setDaemon(true);
    thread.start();
    return task;
  }

  private void serve(Socket client, Socket redis) {
    background(() -> client.getInputStream().transferTo(redis.getOutputStream()));
    background(() -> {
      try (client; redis) {
        byte[] answer = new byte[65_536];
        for (int length; (length = redis.getInputStream().read(answer)) > 0; ) {
          Thread.sleep(delay);
          synchronized (gate) {
            client.getOutputStream().write(answer, 0, length);
          }
        }
      }
      return null;
    });
  }

  @Test
  void aShortWaitDoesNotCutASlowAnswerShort() throws Exception {
    delay = 400;
    assertTrue(far.lock("a").ttl(LONG_TIME).reentrant().tryLock(20, MILLISECONDS));
    // The second wait leaves less than a round trip for the queue.
    for (long wait : new long[] {20, 450}) {
      assertFalse(far.lock("a").ttl(LONG_TIME).reentrant(new Holds()).tryLock(wait, MILLISECONDS));
    }
  }

  @Test
  void aRefusedReleaseDoesNotFailUnlock() throws Exception {
    ThreadLock renewed = near.lock("renewed").ttl(LONG_TIME).reentrant();
    ThreadLock expiring = near.lock("expiring").reentrant();
    renewed.lock();
    expiring.lock(1, HOURS);
    try (Socket admin = new Socket(host, port)) {
      admin.getOutputStream().write("ACL SETUSER default -evalsha -eval\r\n".getBytes(StandardCharsets.UTF_8));
      assertEquals('+', admin.getInputStream().read());
    }
    renewed.unlock();
    expiring.unlock();
  }

  @Test
  void aWaiterGetsALongLeaseTimeOnlyAfterItHasSeenItsGrant() throws Exception {
    for (Lock wanted : List.of(far.lock("alone"), far.lock("reader").shared(true), far.lock("slot").slots(1))) {
      String name = wanted.getName();
      ThreadLock holder = (name.equals("slot") ? near.lock(name).slots(1) : near.lock(name)).reentrant();
      holder.lock();
      FutureTask<Hold> waiter = background(() -> {
        ThreadLock lock = wanted.reentrant();
        lock.lock(1, HOURS);
        return lock.getHold();
      });
      while (near.inspect(name).getWaiters() < 1) {
        Thread.sleep(1);
      }
      synchronized (gate) {
        holder.unlock();
        assertTrue(holder.remainTimeToLive() <= 10_000, name);
      }
      assertTrue(waiter.get().isHeld() && holder.remainTimeToLive() > MINUTES.toMillis(58), name);
    }
  }

  @Test
  void aLateFailureOfALeasesReleaseShowsItsCaller() throws Exception {
    assertLateFailureShowsCaller(far.lock("a").ttl(LONG_TIME).acquire()::releaseAsync);
  }

  @Test
  void aLateFailureOfASetsReleaseShowsItsCaller() throws Exception {
    Leases leases = far.lockAll(far.lock("a").ttl(LONG_TIME), far.lock("b").ttl(LONG_TIME)).acquire();
    assertLateFailureShowsCaller(leases::releaseAsync);
  }

  /** Takes the lock "a" away while responses are held back, so that the release fails after its call has returned. */
  private void assertLateFailureShowsCaller(Supplier<CompletableFuture<Void>> release) throws Exception {
    CompletableFuture<Void> released;
    synchronized (gate) {
      near.forceRelease("a");
      released = release.get();
      assertFalse(released.isDone());
    }
    Throwable failure = assertThrows(CompletionException.class, released::join).getCause();
    String trace = Arrays.toString(failure.getStackTrace());
    assertTrue(failure instanceof LockLostException && trace.contains("SlowLinkTest"), failure + trace);
  }
}
