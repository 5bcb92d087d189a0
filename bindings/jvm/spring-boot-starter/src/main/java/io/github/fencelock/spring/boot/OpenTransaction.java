package io.github.fencelock.spring.boot;

import java.util.Deque;
import java.util.Optional;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.stream.Stream;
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
  private boolean isCurrent;
  private boolean isOver;

  private OpenTransaction(TransactionManager manager, TransactionExecution execution) {
    this.manager = manager;
    this.execution = execution;
    this.resource = boundResource(manager);
  }

  /** Follows a transaction that a manager reports. Without a manager, follows Spring's current one, if it is new. */
  static void begin(TransactionManager manager, TransactionExecution execution) {
    // A transaction's end goes unreported if one of the program's listeners throws.
    STACKS.get().stream().filter(open -> open.execution != null && open.execution.isCompleted())
        .forEach(OpenTransaction::close);
    OpenTransaction begun = new OpenTransaction(manager, execution);
    begun.isCurrent = isSpringInTransaction() && begun.stack.stream().noneMatch(open -> open.isCurrent);
    if (begun.isCurrent) {
      TransactionSynchronizationManager.registerSynchronization(begun);
    }
    if (begun.isCurrent || begun.resource != null) {
      begun.stack.push(begun);
    }
  }

  /** Ends a transaction at Spring's last report of it, which follows all hooks, and needs no synchronization. */
  static void end(TransactionExecution execution) {
    STACKS.get().stream().filter(open -> open.execution == execution).forEach(OpenTransaction::close);
  }

  /** Whether this thread has a transaction, even a suspended one. */
  static boolean exists() {
    return !STACKS.get().isEmpty() || isSpringInTransaction();
  }

  /** Returns the transactions on whose connections this thread's statements run. */
  static Stream<OpenTransaction> bound() {
    begin(null, null);
    return STACKS.get().stream().filter(open -> open.isCurrent && !open.isOver || open.isJoinedBy(open.manager));
  }

  /** Returns the transaction that this manager would join, which may be around another manager's. */
  static Optional<OpenTransaction> of(TransactionManager manager) {
    return STACKS.get().stream().filter(open -> open.isJoinedBy(manager)).findFirst();
  }

  /** Whether the transaction has committed or rolled back. Its hooks can still write on its connection. */
  boolean isOver() {
    return isOver;
  }

  private boolean isJoinedBy(TransactionManager other) {
    // Two managers of one DataSource share their transactions, so the resource decides.
    return resource == null ? isCurrent && !isOver && other == manager : resource == boundResource(other);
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
      isOver = true;
      kept.releaseAll();
    }
  }

  @Override
  public void afterCompletion(int status) {
    isCurrent = false;
    // After a failed commit, the manager may report nothing more.
    if (manager == null || status == STATUS_UNKNOWN) {
      close();
    } else if (!isOver) {
      isOver = true;
      kept.releaseAll();
    }
  }

  private void close() {
    stack.remove(this);
    kept.releaseAll();
  }
}
