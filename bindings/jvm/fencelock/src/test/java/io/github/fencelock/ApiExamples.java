package io.github.fencelock;

import java.time.Duration;
import java.util.List;

/** The Java examples of the API documentation. `ApiExamplesTest` runs them, and compares them to the KDoc. */
final class ApiExamples {
  private ApiExamples() {}

  static void client() throws InterruptedException {
    // A memory: store needs no server. In production, use a URL such as redis://localhost:6379/0.
    try (Client client = Fencelock.connect("memory:");
        Lease lease = client.lock("invoice-17").acquire(Duration.ofSeconds(5))) {
      System.out.println("writing with fencing token " + lease.getFence());
    }
  }

  static void lock(Client client) throws InterruptedException {
    Lock lock = client.lock("invoice-17").ttl(Duration.ofSeconds(30));
    try (Lease lease = lock.acquire(Duration.ofSeconds(5))) {
      System.out.println("writing with fencing token " + lease.getFence());
    } catch (AcquireTimeoutException timeout) {
      System.out.println("another client still holds the lock");
    }
  }

  static void lease(Client client) throws InterruptedException {
    try (Lease lease = client.lock("invoice-17").acquire()) {
      lease.onLost(reason -> System.err.println("lost the lock: " + reason));
      for (String step : List.of("charge", "ship")) {
        lease.check(); // throws LockLostException after a loss
        System.out.println(step + " with fencing token " + lease.getFence());
      }
    }
  }

  static void leases(Client client) throws InterruptedException {
    try (Leases leases = client.lockAll("item-1", "item-2").acquire()) {
      leases.onLostLock((reason, name) -> System.err.println("lost " + name + ": " + reason));
      leases.check(); // throws LockLostException after any loss
      System.out.println("writing with fencing token " + leases.get(0).getFence());
    }
  }
}
