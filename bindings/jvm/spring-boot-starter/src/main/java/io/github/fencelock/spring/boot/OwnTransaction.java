package io.github.fencelock.spring.boot;

import io.github.fencelock.Lease;
import io.github.fencelock.SpringTransaction;
import java.util.List;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.interceptor.TransactionAspectSupport;

/**
 * Releases the lease of a {@link Locked} method when the transaction ends that the method's own {@code @Transactional}
 * has begun. The release comes before that transaction's hooks.
 */
final class OwnTransaction {
  private final TransactionManager manager;
  private final List<SpringTransaction> joined;
  private final Object callersInterception = Interceptions.innermost();
  private boolean hasBegun;
  private volatile boolean hasEnded;
  private volatile RuntimeException releaseFailure;

  /** {@code joined} has the caller's transactions that keep the lease after the release. */
  OwnTransaction(TransactionManager manager, List<SpringTransaction> joined) {
    this.manager = manager;
    this.joined = joined;
  }

  /**
   * Notes a transaction that has begun during the call, and releases the lease at its end if it is the method's own. A
   * transaction that begins later, in the method's body, is ignored.
   */
  void noteBegin(TransactionManager beginner, SpringTransaction begun) {
    if (!hasBegun && beginner == manager && Interceptions.innermost() == callersInterception) {
      hasBegun = true;
      Lease lease = CurrentLease.get();
      begun.setAfterEnd(() -> release(lease));
    }
  }

  private void release(Lease lease) {
    hasEnded = true;
    try {
      lease.closeIn(joined);
    } catch (RuntimeException failure) {
      // The failure is thrown later. If it were thrown here, Spring would skip the program's hooks.
      releaseFailure = failure;
    }
  }

  boolean hasEnded() {
    return hasEnded;
  }

  void throwReleaseFailure() {
    if (releaseFailure != null) {
      throw releaseFailure;
    }
  }

  /** Reads Spring's record of the running {@code @Transactional} method, which changes just before a method's body. */
  private abstract static class Interceptions extends TransactionAspectSupport {
    static Object innermost() {
      return currentTransactionInfo();
    }
  }
}
