package io.github.fencelock.spring.boot;

import io.github.fencelock.Lease;
import io.github.fencelock.LockLostException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Ties a lease to the thread's transaction. This class is loaded only if spring-tx is there. */
final class OpenTransaction {
  private OpenTransaction() {}

  /**
   * Runs {@code release} when the open transaction has ended, as the next holder would not see its
   * writes before. Returns false if there is no transaction.
   */
  static boolean holdUntilEnd(Lease lease, Runnable release) {
    if (!TransactionSynchronizationManager.isActualTransactionActive()
        || !TransactionSynchronizationManager.isSynchronizationActive()) {
      return false;
    }
    TransactionSynchronizationManager.registerSynchronization(new Hold(lease, release));
    return true;
  }

  /** Checks the open transaction's leases again, as its other synchronizations may have run since. */
  static void checkLeases() {
    if (TransactionSynchronizationManager.isSynchronizationActive()) {
      for (TransactionSynchronization synchronization : TransactionSynchronizationManager.getSynchronizations()) {
        if (synchronization instanceof Hold hold) {
          hold.lease().check();
        }
      }
    }
  }

  private record Hold(Lease lease, Runnable release) implements TransactionSynchronization {
    @Override
    public void beforeCommit(boolean readOnly) {
      lease.check();
    }

    @Override
    public void afterCompletion(int status) {
      try {
        release.run();
      } catch (LockLostException expected) {
        // The transaction has ended, and the loss is already logged.
      }
    }
  }
}
