package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Role;
import org.springframework.core.env.Environment;

/**
 * fencelock's beans for Spring Boot 3 and 4. Each is left out if the application defines a bean of its type.
 * {@code fencelock.enabled=false} turns all of them off.
 */
@AutoConfiguration
@ConditionalOnProperty(name = "fencelock.enabled", matchIfMissing = true)
@EnableConfigurationProperties(FencelockProperties.class)
@Import({
  LockBeans.ForTransactions.class,
  LockBeans.ForShedLock.class,
  LockBeans.ForIntegration6.class,
  LockBeans.ForIntegration7.class,
  LockedAdvisor.Registrar.class,
  MonitoringBeans.HealthOfBoot3.class,
  MonitoringBeans.HealthOfBoot4.class,
  MonitoringBeans.Metrics.class,
  MonitoringBeans.Tracing.class,
  ShutdownOrder.class
})
public class FencelockAutoConfiguration {
  FencelockAutoConfiguration() {}

  @Bean
  @ConditionalOnMissingBean(Client.class)
  ManagedClient fencelockManagedClient(
      FencelockProperties properties, ConfigurableListableBeanFactory beans, Environment environment)
      throws InterruptedException {
    return new ManagedClient(properties, beans, environment);
  }

  @Bean(destroyMethod = "") // Spring would close it without a grace period.
  @ConditionalOnMissingBean
  Client fencelockClient(ManagedClient managed) {
    return managed.client;
  }

  @Bean
  @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
  static LockedAdvisor fencelockLockedAdvisor(ConfigurableListableBeanFactory beans) {
    return new LockedAdvisor(beans);
  }

  @Bean
  static LifecycleCheck fencelockLifecycleCheck() {
    return new LifecycleCheck();
  }
}
