package io.github.fencelock.spring.boot;

import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.PriorityOrdered;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;

/**
 * Rolls back a transaction that would commit within a {@link Locked} method after the loss of its
 * lease. Such a transaction begins after the lock, so only its manager can report it.
 */
final class CommitCheck implements BeanPostProcessor, PriorityOrdered, TransactionExecutionListener {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    // A reactive manager commits on any thread, whose leases say nothing about the transaction.
    if (bean instanceof PlatformTransactionManager && bean instanceof ConfigurableTransactionManager manager) {
      // The list is copied, as the program may have set an immutable one.
      List<TransactionExecutionListener> listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
      listeners.add(this);
      manager.setTransactionExecutionListeners(listeners);
    }
    return bean;
  }

  @Override
  public void beforeCommit(TransactionExecution transaction) {
    CurrentLease.checkNoneIsLost();
    OpenTransaction.checkLeases();
  }

  /** The priority makes this processor exist before other processors, which may need a transaction manager. */
  @Override
  public int getOrder() {
    return LOWEST_PRECEDENCE;
  }
}
