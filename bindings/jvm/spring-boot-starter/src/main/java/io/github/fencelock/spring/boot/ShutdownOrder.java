package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import java.util.List;
import java.util.concurrent.Executor;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.scheduling.TaskScheduler;

/**
 * Has Spring stop executors before each {@link Client}, also the service's own. Their tasks may hold
 * its locks without being beans.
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
