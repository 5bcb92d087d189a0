/** A lock that is measured. Moments are in ns on CLOCK_MONOTONIC. */
interface Peer extends AutoCloseable {
  /** Its name, and what it can do, as `hello` is answered. */
  String features();

  /** How long its waiters sleep between two attempts; 0 if the server tells them. */
  default long pollMs() {
    return 0;
  }

  @Override
  void close();

  /** Has HotSpot compile what is measured. */
  void warm(String name) throws Exception;

  /** How long each of so many pairs took. */
  long[] pairs(String name, int count) throws Exception;

  /** How long each of so many scopes took that don't wait for their release. */
  default long[] scopes(String name, int count) throws Exception {
    throw new UnsupportedOperationException("scope");
  }

  /** How long so many pairs took in all. */
  default long cycles(String name, long count) throws Exception {
    throw new UnsupportedOperationException("cycle");
  }

  /** Acquires and keeps; when that was done. */
  long hold(String name) throws Exception;

  /** Releases; when it was about to be asked for. */
  long free(String name) throws Exception;

  /** Of each section when the lock was asked for, when it was had, and when it was given back. */
  default long[] loop(String name, long until, long holdNanos) throws Exception {
    throw new UnsupportedOperationException("loop");
  }

  /** So many waiters of one lock, each for one section; the moments as those of loop. */
  default long[] crowd(String name, int waiters, Runnable sayWaiting) throws Exception {
    return trickle(name, waiters, 0, sayWaiting);
  }

  /** The same with waiters that come one after the other. */
  default long[] trickle(String name, int waiters, long gapNanos, Runnable sayWaiting) throws Exception {
    throw new UnsupportedOperationException("trickle");
  }

  /** How long so many locks took at once, each so often. */
  default long flight(String name, int tasks, int sections) {
    throw new UnsupportedOperationException();
  }

  /** Takes so many locks, and keeps them until {@link #kept} is called. */
  default void keep(String name, int leases, long ttlMs) {
    throw new UnsupportedOperationException();
  }

  /** After so many ms: that time and the processor time in it in ns, and how many were lost. */
  default long[] kept(long ms) throws InterruptedException {
    throw new UnsupportedOperationException();
  }
}
