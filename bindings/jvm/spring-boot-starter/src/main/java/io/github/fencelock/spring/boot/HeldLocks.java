package io.github.fencelock.spring.boot;

import io.github.fencelock.Lease;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;

/**
 * The locks that each thread holds through {@link Locked}. Any thread may close a hold, as a JTA transaction that
 * times out ends on another thread.
 */
final class HeldLocks {
  /** Each thread's holds, by the lock's name. A thread without any has no map. */
  private final ThreadLocal<Map<String, Hold>> tables = new ThreadLocal<>();

  /** Returns this thread's hold on a lock, which the caller must close. Throws if its lease is lost. */
  Hold enter(String name, Supplier<Lease> acquire) {
    Hold earlier = tables.get() == null ? null : tables.get().get(name);
    if (earlier != null) {
      earlier.lease.check();
      if (earlier.retain()) {
        return earlier;
      }
    }
    Lease lease = acquire.get();
    if (tables.get() == null) {
      tables.set(new ConcurrentHashMap<>());
    }
    Hold hold = new Hold(lease, tables.get());
    tables.get().put(name, hold);
    return hold;
  }

  /** A lease that running calls and open transactions share. The last one to close it releases the lock. */
  final class Hold implements AutoCloseable {
    final Lease lease;
    private final Map<String, Hold> table;
    private final AtomicInteger users = new AtomicInteger(1);

    private Hold(Lease lease, Map<String, Hold> table) {
      this.lease = lease;
      this.table = table;
    }

    /** Adds a user, who must close the hold. Returns false if the last user has already closed it. */
    boolean retain() {
      return users.updateAndGet(count -> count == 0 ? 0 : count + 1) > 0;
    }

    /** Removes a user. Returns true for the last one, who must close the lease. */
    boolean leave() {
      if (users.decrementAndGet() > 0) {
        return false;
      }
      table.remove(lease.getName(), this);
      if (table.isEmpty() && tables.get() == table) {
        tables.remove();
      }
      return true;
    }

    @Override
    public void close() {
      if (leave()) {
        lease.close();
      }
    }
  }
}
