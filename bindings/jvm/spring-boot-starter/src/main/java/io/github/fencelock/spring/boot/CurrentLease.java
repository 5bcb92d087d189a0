package io.github.fencelock.spring.boot;

import io.github.fencelock.Lease;

/** Gives a {@link Locked} method its lease. */
public final class CurrentLease {
  private static final ThreadLocal<Lease> INNERMOST = new ThreadLocal<>();

  private CurrentLease() {}

  /**
   * Returns the lease of the innermost {@link Locked} method that this thread is in. Don't release it.
   *
   * @return the lease, for its fencing token or for {@link Lease#check}
   * @throws IllegalStateException outside of such a method
   */
  public static Lease get() {
    Lease lease = INNERMOST.get();
    if (lease == null) {
      throw new IllegalStateException(
          "this thread is in no @Locked method; call the method through its bean, not from within that bean");
    }
    return lease;
  }

  /** Sets the thread's lease, which may be null, and returns the previous one. */
  static Lease replace(Lease lease) {
    Lease previous = INNERMOST.get();
    if (lease == null) {
      INNERMOST.remove();
    } else {
      INNERMOST.set(lease);
    }
    return previous;
  }
}
