package io.github.fencelock.spring.boot;

import java.util.ArrayList;
import java.util.List;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.PriorityOrdered;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.TransactionStatus;

/**
 * Listens to each transaction manager that is a bean. Only a manager can report whose transaction is open, and one
 * that begins within a {@link Locked} method.
 */
final class TransactionWatcher implements BeanPostProcessor, PriorityOrdered {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    // A reactive manager commits on any thread, whose leases say nothing about the transaction.
    if (bean instanceof PlatformTransactionManager
        && withoutProxy(bean) instanceof ConfigurableTransactionManager manager) {
      // The list is copied, as the program may have set an immutable one.
      List<TransactionExecutionListener> listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
      // A manager and its proxy may both be beans.
      listeners.remove(new Listener(manager));
      listeners.add(new Listener(manager));
      manager.setTransactionExecutionListeners(listeners);
    }
    return bean;
  }

  /** Returns the manager behind Spring's proxies, which may hide its listeners and its resource. */
  static Object withoutProxy(Object manager) {
    Object target = AopProxyUtils.getSingletonTarget(manager);
    return target == null ? manager : withoutProxy(target);
  }

  /** The priority makes this processor exist before other processors, which may need a transaction manager. */
  @Override
  public int getOrder() {
    return LOWEST_PRECEDENCE;
  }

  private record Listener(TransactionManager manager) implements TransactionExecutionListener {
    @Override
    public void afterBegin(TransactionExecution execution, Throwable failure) {
      if (failure != null) {
        return;
      }
      if (execution.isNewTransaction()) {
        OpenTransaction.begin(manager, execution);
      } else {
        OpenTransaction.of(manager).ifPresent(open -> open.kept.markSavepoint(execution));
      }
    }

    /** Rolls the transaction back after a loss. Its synchronizations have run by now, which may have taken long. */
    @Override
    public void beforeCommit(TransactionExecution execution) {
      CurrentLease.checkNoneIsLost();
      // A check at each savepoint would take quadratic time.
      if (execution.isNewTransaction()) {
        OpenTransaction.of(manager).ifPresent(open -> open.kept.check());
      }
    }

    @Override
    public void afterCommit(TransactionExecution execution, Throwable failure) {
      afterEnd(execution, false);
    }

    @Override
    public void afterRollback(TransactionExecution execution, Throwable failure) {
      // Spring also reports a refused commit of a savepoint here, whose work is still in the transaction.
      afterEnd(execution, failure == null && execution instanceof TransactionStatus status && !status.hasSavepoint());
    }

    private void afterEnd(TransactionExecution execution, boolean isUndone) {
      if (execution.isNewTransaction()) {
        OpenTransaction.end(execution);
      } else {
        OpenTransaction.of(manager).ifPresent(open -> open.kept.endNested(execution, isUndone));
      }
    }
  }
}
