package io.github.fencelock.spring.boot;

import java.util.Deque;
import java.util.Optional;
import java.util.concurrent.ConcurrentLinkedDeque;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.support.ResourceTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A transaction of this thread, which ends the locks that it keeps. It is loaded only if spring-tx is there. */
final class OpenTransaction implements TransactionSynchronization {
  /** Each thread's transactions, the innermost first. Spring itself shows only the innermost. */
  private static final ThreadLocal<Deque<OpenTransaction>> STACKS = ThreadLocal.withInitial(ConcurrentLinkedDeque::new);

  final KeptLocks kept = new KeptLocks();
  private final Deque<OpenTransaction> stack = STACKS.get();
  /** This and {@link #execution} are null if {@link TransactionWatcher} did not see the transaction begin. */
  private final TransactionManager manager;
  private final TransactionExecution execution;
  /** The holder of the transaction's connection or session; null if there is none, as with JTA. */
  private final Object resource;
  /** Whether Spring's synchronizations are this transaction's. Another manager's transaction also replaces them. */
  private boolean isCurrent = true;
  private boolean isCommitted;

  private OpenTransaction(TransactionManager manager, TransactionExecution execution) {
    this.manager = manager;
    this.execution = execution;
    this.resource = boundResource(manager);
  }

  /** Starts to follow Spring's current transaction, unless there is none, or it is followed already. */
  static void begin(TransactionManager manager, TransactionExecution execution) {
    if (isSpringInTransaction() && STACKS.get().stream().noneMatch(open -> open.isCurrent)) {
      OpenTransaction begun = new OpenTransaction(manager, execution);
      TransactionSynchronizationManager.registerSynchronization(begun);
      begun.stack.push(begun);
    }
  }

  /** Ends a transaction whose synchronizations the program has cleared. It would keep all later locks for ever. */
  static void end(TransactionExecution execution) {
    for (OpenTransaction open : STACKS.get()) {
      if (open.execution == execution) {
        open.afterCompletion(STATUS_UNKNOWN);
      }
    }
  }

  /** Whether this thread has a transaction, even a suspended one. */
  static boolean exists() {
    return !STACKS.get().isEmpty() || isSpringInTransaction();
  }

  /** Returns Spring's current transaction, unless it has committed, and is running its hooks. */
  static Optional<OpenTransaction> current() {
    begin(null, null);
    return STACKS.get().stream().filter(open -> open.isCurrent && !open.isCommitted).findFirst();
  }

  /** Returns the transaction that this manager would join, which may be around another manager's. */
  static Optional<OpenTransaction> of(TransactionManager manager) {
    return STACKS.get().stream().filter(open -> open.isJoinedBy(manager)).findFirst();
  }

  private boolean isJoinedBy(TransactionManager other) {
    // Two managers of one DataSource share their transactions, so the resource decides.
    return !isCommitted && (resource == null ? isCurrent && other == manager : resource == boundResource(other));
  }

  private static boolean isSpringInTransaction() {
    return TransactionSynchronizationManager.isActualTransactionActive()
        && TransactionSynchronizationManager.isSynchronizationActive();
  }

  private static Object boundResource(TransactionManager manager) {
    return manager instanceof ResourceTransactionManager owner
        ? TransactionSynchronizationManager.getResource(owner.getResourceFactory())
        : null;
  }

  /** The order frees the locks before the program's hooks and listeners run. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void suspend() {
    isCurrent = false;
  }

  @Override
  public void resume() {
    isCurrent = true;
  }

  @Override
  public void savepoint(Object savepoint) {
    // Spring reports the savepoints of every manager here, and another database's would not undo this one's work.
    if (stack.stream().noneMatch(open -> open != this && open.isJoinedBy(open.manager))) {
      kept.markSavepoint(savepoint);
    }
  }

  @Override
  public void savepointRollback(Object savepoint) {
    kept.rollBackTo(savepoint);
  }

  @Override
  public void beforeCommit(boolean readOnly) {
    kept.check();
  }

  @Override
  public void beforeCompletion() {
    // A container's JTA transaction may complete long after Spring has left it.
    if (manager == null) {
      stack.remove(this);
    }
  }

  @Override
  public void afterCommit() {
    // In a container's JTA transaction, Spring calls this before the real commit.
    if (manager != null) {
      isCommitted = true;
      kept.releaseAll();
    }
  }

  @Override
  public void afterCompletion(int status) {
    stack.remove(this);
    kept.releaseAll();
  }
}
