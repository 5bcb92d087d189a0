package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import java.util.List;
import java.util.concurrent.Executor;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.scheduling.TaskScheduler;

/**
 * Makes Spring stop all executors before it closes a {@link Client} bean, including one that the
 * service defines. Their tasks may hold the client's locks, which Spring can't see as a dependency.
 */
final class ShutdownOrder implements SmartInitializingSingleton {
  private final ConfigurableListableBeanFactory beans;

  ShutdownOrder(ConfigurableListableBeanFactory beans) {
    this.beans = beans;
  }

  @Override
  public void afterSingletonsInstantiated() {
    for (String client : beans.getBeanNamesForType(Client.class, false, false)) {
      for (Class<?> type : List.of(Executor.class, TaskScheduler.class)) {
        for (String executor : beans.getBeanNamesForType(type, false, false)) {
          beans.registerDependentBean(client, executor);
        }
      }
    }
  }
}
