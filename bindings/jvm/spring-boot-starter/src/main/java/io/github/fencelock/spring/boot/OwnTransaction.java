package io.github.fencelock.spring.boot;

import io.github.fencelock.SpringTransaction;
import java.util.List;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.interceptor.TransactionAspectSupport;

/**
 * Finds the transaction that a {@link Locked} method's own {@code @Transactional} begins. Only its hooks run between
 * its end and that of the call, so a hook that asks for the method's lock can borrow the lease.
 */
final class OwnTransaction {
  private final TransactionManager manager;
  private final List<SpringTransaction> joined;
  private final Object callersInterception = Interceptions.innermost();
  private SpringTransaction transaction;

  /** {@code joined} has the caller's transactions that keep the lease after the release. */
  OwnTransaction(TransactionManager manager, List<SpringTransaction> joined) {
    this.manager = manager;
    this.joined = joined;
  }

  /**
   * Notes a transaction that has begun during the call, and tells it of the lease if it is the method's own. A
   * transaction that begins later, in the method's body, is ignored.
   */
  void noteBegin(TransactionManager beginner, SpringTransaction begun) {
    if (transaction == null && beginner == manager && Interceptions.innermost() == callersInterception) {
      transaction = begun;
      begun.setOwnLease(CurrentLease.get(), joined);
    }
  }

  /** Whether the lease was lent to a hook, so that the transaction releases it instead of the call. */
  boolean hasTakenLease() {
    return transaction != null && transaction.getHasTakenOwnLease();
  }

  /** Reads Spring's record of the running {@code @Transactional} method, which changes just before a method's body. */
  private abstract static class Interceptions extends TransactionAspectSupport {
    static Object innermost() {
      return currentTransactionInfo();
    }
  }
}
