package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import io.github.fencelock.shedlock.FencelockLockProvider;
import io.github.fencelock.spring.integration.FencelockLockRegistry;
import io.github.fencelock.spring.integration.FencelockLockRegistry6;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.context.annotation.Bean;

/**
 * The beans that bring locks to other libraries. Each has a class of its own, which Spring loads only
 * if its library is there.
 */
final class LockBeans {
  private static final String PROVIDER = "net.javacrumbs.shedlock.core.LockProvider";
  private static final String REGISTRY = "org.springframework.integration.support.locks.LockRegistry";
  private static final String INTEGRATION_7_CLASS = "org.springframework.integration.support.locks.DistributedLock";

  private LockBeans() {}

  @ConditionalOnClass(name = "org.springframework.transaction.TransactionExecutionListener")
  static class ForTransactions {
    @Bean
    static TransactionWatcher fencelockTransactionWatcher() {
      return new TransactionWatcher();
    }
  }

  @ConditionalOnClass(name = PROVIDER)
  static class ForShedLock {
    @Bean
    @ConditionalOnMissingBean(type = PROVIDER)
    FencelockLockProvider fencelockLockProvider(Client client, FencelockProperties properties) {
      FencelockProperties.Shedlock given = properties.shedlock();
      return new FencelockLockProvider(client, given.environment(), given.keyPrefix(), given.ttl());
    }
  }

  @ConditionalOnClass(name = REGISTRY)
  @ConditionalOnMissingClass(INTEGRATION_7_CLASS)
  static class ForIntegration6 {
    @Bean
    @ConditionalOnMissingBean(type = REGISTRY)
    FencelockLockRegistry6 fencelockLockRegistry(Client client, FencelockProperties properties) {
      FencelockProperties.Registry given = properties.lockRegistry();
      return given.expireAfter() == null
          ? new FencelockLockRegistry6(client, given.key())
          : new FencelockLockRegistry6(client, given.key(), given.expireAfter());
    }
  }

  @ConditionalOnClass(name = INTEGRATION_7_CLASS)
  static class ForIntegration7 {
    @Bean
    @ConditionalOnMissingBean(type = REGISTRY)
    FencelockLockRegistry fencelockLockRegistry(Client client, FencelockProperties properties) {
      FencelockProperties.Registry given = properties.lockRegistry();
      return given.expireAfter() == null
          ? new FencelockLockRegistry(client, given.key())
          : new FencelockLockRegistry(client, given.key(), given.expireAfter());
    }
  }
}
