package io.github.fencelock.spring.boot;

import io.github.fencelock.SpringTransaction;
import io.github.fencelock.Transaction;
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
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Listens to each transaction manager that is a bean, or that a template bean or {@code @Transactional} uses. Only a
 * manager can report whose transaction is open, and one that begins within a {@link Locked} method.
 */
final class TransactionWatcher implements BeanPostProcessor, PriorityOrdered {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof TransactionAspectSupport interceptor) {
      listenTo(interceptor.getTransactionManager());
    } else if (bean instanceof TransactionTemplate template) {
      listenTo(template.getTransactionManager());
    } else {
      listenTo(bean);
    }
    return bean;
  }

  private static void listenTo(Object candidate) {
    // A reactive manager commits on any thread, whose leases say nothing about the transaction.
    if (candidate instanceof PlatformTransactionManager
        && withoutProxy(candidate) instanceof ConfigurableTransactionManager manager) {
      // The list is copied, as the program may have set an immutable one.
      List<TransactionExecutionListener> listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
      // Remove an earlier listener first, as several beans may lead to one manager.
      listeners.remove(new Listener(manager));
      listeners.add(new Listener(manager));
      manager.setTransactionExecutionListeners(listeners);
    }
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
      if (failure != null || !(execution instanceof TransactionStatus status)) {
        return;
      }
      if (status.isNewTransaction()) {
        SpringTransaction.begin(manager, status);
        SpringTransaction begun = SpringTransaction.of(status);
        if (begun != null && CurrentLease.exists()) {
          begun.setLeasesAround(CurrentLease.all());
          OwnTransaction own = CurrentLease.ownTransaction();
          if (own != null) {
            own.noteBegin(manager, begun);
          }
        }
      } else if (joined() != null) {
        // Record the savepoint here, as Spring never reports those of an outer manager to synchronizations.
        joined().markSavepoint(status);
      }
    }

    /** Rolls the transaction back after a loss. Its synchronizations have run by now, which may have taken long. */
    @Override
    public void beforeCommit(TransactionExecution execution) {
      if (!(execution instanceof TransactionStatus status) || !status.isNewTransaction()) {
        return;
      }
      SpringTransaction ending = SpringTransaction.of(status);
      // Flush now. Otherwise JPA flushes during the commit, after the last check of the leases, and may wait long for a
      // row.
      if ((CurrentLease.exists() || keptBy(ending) != null) && !status.isReadOnly() && !status.isRollbackOnly()) {
        status.flush();
      }
      if (ending != null) {
        ending.prepareCommit();
      }
      CurrentLease.checkNoneIsLost();
    }

    @Override
    public void afterCommit(TransactionExecution execution, Throwable failure) {
      afterEnd(execution, failure == null);
    }

    @Override
    public void afterRollback(TransactionExecution execution, Throwable failure) {
      if (!execution.isNewTransaction() && joined() != null) {
        joined().rollBackTo(execution);
      }
      afterEnd(execution, false);
    }

    private SpringTransaction joined() {
      return SpringTransaction.joinedBy(manager);
    }

    private static Transaction keptBy(SpringTransaction transaction) {
      return transaction == null ? null : transaction.getKeptIfAny();
    }

    private static void afterEnd(TransactionExecution execution, boolean isCommitted) {
      SpringTransaction ended = execution instanceof TransactionStatus status ? SpringTransaction.of(status) : null;
      if (ended != null) {
        ended.close(isCommitted);
      }
    }
  }
}
