/** A lock library under measurement. Times are in ns of CLOCK_MONOTONIC. */
interface Peer extends AutoCloseable {
  /** Returns the name and the supported requests, for the reply to `hello`. */
  String features();

  /** Returns how long waiters sleep between two attempts, or 0 if the server notifies them. */
  default long pollMs() {
    return 0;
  }

  @Override
  void close();

  /** Makes a lock object for a name, and acquires and releases it by its usual scope. */
  default void fresh(String name) throws Exception {
    throw new UnsupportedOperationException("fresh");
  }

  /** Returns the duration of each of {@code count} pairs on one lock object. */
  default long[] pairs(String name, int count) throws Exception {
    throw new UnsupportedOperationException("pair");
  }

  /** Returns the duration of each of {@code count} scopes that don't wait for their release. */
  default long[] scopes(String name, int count) throws Exception {
    throw new UnsupportedOperationException("scope");
  }

  /** Returns the total duration of {@code count} pairs. */
  default long cycles(String name, long count) throws Exception {
    throw new UnsupportedOperationException("cycle");
  }

  /** Acquires and keeps the lock, and returns the time at which acquire returned. */
  default long hold(String name) throws Exception {
    throw new UnsupportedOperationException("hold");
  }

  /** Releases the lock, and returns the time just before the call. */
  default long free(String name) throws Exception {
    throw new UnsupportedOperationException("free");
  }

  /** Runs sections until the deadline. Returns the times of each one's request, grant and release. */
  default long[] loop(String name, long until, long holdNanos) throws Exception {
    throw new UnsupportedOperationException("loop");
  }

  /** Runs concurrent waiters on one lock, each for one section. Returns times as {@link #loop} does. */
  default long[] crowd(String name, int waiters, Runnable sayWaiting) throws Exception {
    return trickle(name, waiters, 0, sayWaiting);
  }

  /** Like {@link #crowd}, but the waiters start {@code gapNanos} apart. */
  default long[] trickle(String name, int waiters, long gapNanos, Runnable sayWaiting) throws Exception {
    throw new UnsupportedOperationException("trickle");
  }

  /** Runs concurrent tasks, each with {@code sections} pairs on new names. Returns the duration. */
  default long flight(String prefix, int tasks, int sections) {
    throw new UnsupportedOperationException();
  }

  /** Acquires {@code leases} locks, and keeps them until {@link #kept} is called. */
  default void keep(String name, int leases, long ttlMs) {
    throw new UnsupportedOperationException();
  }

  /** Waits {@code ms}, and returns the wall time, the CPU time, and the number of lost leases. */
  default long[] kept(long ms) throws InterruptedException {
    throw new UnsupportedOperationException();
  }
}
