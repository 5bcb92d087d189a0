package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.NotHeldException;
import io.github.fencelock.SpringTransaction;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;

/** Gives a {@link Locked} method its lease. */
public final class CurrentLease {
  private static final ThreadLocal<Call> INNERMOST = new ThreadLocal<>();

  /**
   * The lease of a locked method, which nested calls reuse. {@code suspended} has the transactions that were suspended
   * for the whole call, and so have written nothing under the lease.
   */
  record Grant(Client client, Lease lease, boolean protectsRows, List<SpringTransaction> suspended) {}

  /**
   * A running call of a locked method. {@code own} is the transaction that the method itself may begin, and
   * {@code outer} is the locked call around this one. Either may be null.
   */
  private record Call(Grant grant, OwnTransaction own, Call outer) {
    Lease lease() {
      return grant.lease();
    }

    /** Whether the call still holds its lock. It doesn't once a hook of its own transaction has borrowed it. */
    boolean holdsLock() {
      return own == null || !own.hasTakenLease();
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

  /** Returns the grant of this lock if this thread is in a locked method that holds it, and otherwise null. */
  static Grant find(Client client, String name) {
    for (Call call = INNERMOST.get(); call != null; call = call.outer()) {
      if (call.holdsLock() && call.grant().client() == client && call.lease().getName().equals(name)) {
        return call.grant();
      }
    }
    return null;
  }

  /** Returns the leases of all locked methods that this thread is in. */
  static List<Lease> all() {
    return Stream.iterate(INNERMOST.get(), Objects::nonNull, Call::outer).map(Call::lease).toList();
  }

  /** Returns the innermost locked method's own transaction; null if there is none. */
  static OwnTransaction ownTransaction() {
    return exists() ? INNERMOST.get().own() : null;
  }

  static void enter(Grant grant, OwnTransaction own) {
    INNERMOST.set(new Call(grant, own, INNERMOST.get()));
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
