package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.NotHeldException;

/** Gives a {@link Locked} method its lease. */
public final class CurrentLease {
  private static final ThreadLocal<Call> INNERMOST = new ThreadLocal<>();

  /** A running call of a locked method. {@code outer} is the call around it. It and {@code own} may be null. */
  private record Call(Client client, Lease lease, OwnTransaction own, Call outer) {
    /** False in the hooks of the method's own transaction. */
    boolean holdsLock() {
      return own == null || !own.hasEnded();
    }
  }

  private CurrentLease() {}

  /**
   * Returns the lease of the innermost {@link Locked} method that this thread is in. Don't release it.
   *
   * @return the lease, for its fencing token or for {@link Lease#check}
   * @throws IllegalStateException outside of such a method
   */
  public static Lease get() {
    Call call = INNERMOST.get();
    if (call == null) {
      throw new IllegalStateException(
          "this thread is in no @Locked method; call the method through its bean, not from within that bean");
    }
    return call.lease();
  }

  static boolean exists() {
    return INNERMOST.get() != null;
  }

  /** Returns the lease of this lock if this thread is in a locked method that holds it, and otherwise null. */
  static Lease find(Client client, String name) {
    for (Call call = INNERMOST.get(); call != null; call = call.outer()) {
      if (call.holdsLock() && call.client() == client && call.lease().getName().equals(name)) {
        return call.lease();
      }
    }
    return null;
  }

  /** Returns what ends the lock of the innermost locked method before that returns; null if nothing does. */
  static OwnTransaction ownTransaction() {
    return exists() ? INNERMOST.get().own() : null;
  }

  static void enter(Client client, Lease lease, OwnTransaction own) {
    INNERMOST.set(new Call(client, lease, own, INNERMOST.get()));
  }

  static void leave() {
    Call outer = INNERMOST.get().outer();
    if (outer == null) {
      INNERMOST.remove();
    } else {
      INNERMOST.set(outer);
    }
  }

  /** Throws a {@code LockLostException} if any locked method that this thread is in has lost its lease. */
  static void checkNoneIsLost() {
    for (Call call = INNERMOST.get(); call != null; call = call.outer()) {
      try {
        if (call.holdsLock()) {
          call.lease().check();
        }
      } catch (NotHeldException givenUp) {
        // The method has ended the lease itself, such as by detach. That is no loss.
      }
    }
  }
}
