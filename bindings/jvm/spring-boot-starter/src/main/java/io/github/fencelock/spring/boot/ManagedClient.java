package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import io.github.fencelock.ClientOptions;
import io.github.fencelock.Fencelock;
import io.github.fencelock.clients.OwnParametersKt;
import java.security.KeyStore;
import java.time.Duration;
import java.util.List;
import javax.sql.DataSource;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/** Makes the {@link Client} bean, and closes it after everything that may hold a lock. */
final class ManagedClient implements DisposableBean {
  /** The types of beans from which the server's address can be read, in order of preference. */
  private static final List<String> REDIS_TYPES = List.of(
      "org.springframework.data.redis.connection.RedisConnectionFactory", "org.redisson.api.RedissonClient");

  final Client client;
  private final Duration grace;

  ManagedClient(FencelockProperties properties, ConfigurableListableBeanFactory beans, Environment environment)
      throws InterruptedException {
    this.grace = properties.shutdownGrace();
    Object server = serverOf(properties, beans, new DataSourceUrl(beans, environment));
    boolean hasUrl = server instanceof String;
    if (!hasUrl) {
      OwnParametersKt.checkHasNoOwnParameters(environment.getProperty("spring.data.redis.url", ""),
          "spring.data.redis.url", properties.prefix() != null,
          "set fencelock.url=${spring.data.redis.url}, or remove them");
    }
    String bundle = properties.tls().bundle();
    if (bundle == null && !hasUrl && environment.getProperty("spring.data.redis.ssl.enabled", Boolean.class, true)) {
      bundle = environment.getProperty("spring.data.redis.ssl.bundle");
    }
    ClientOptions options = optionsOf(properties);
    if (StringUtils.hasText(bundle)) {
      options = withBundle(options, beans.getBean(SslBundles.class).getBundle(bundle));
    }
    this.client = Fencelock.connect(server, options);
  }

  @Override
  public void destroy() {
    client.close(grace);
  }

  /** Returns the server to connect to: a URL, or the bean of a Redis client. */
  private static Object serverOf(
      FencelockProperties properties, ConfigurableListableBeanFactory beans, DataSourceUrl database) {
    if (StringUtils.hasText(properties.url())) {
      return database.resolve(properties.url());
    }
    ClassLoader loader = beans.getBeanClassLoader();
    for (String type : REDIS_TYPES) {
      if (ClassUtils.isPresent(type, loader)) {
        Object bean = beans.getBeanProvider(ClassUtils.resolveClassName(type, loader)).getIfAvailable();
        if (bean != null) {
          return bean;
        }
      }
    }
    String url = database.get();
    if (url != null) {
      return url;
    }
    if (beans.getBeanNamesForType(DataSource.class).length > 0) {
      throw new IllegalStateException("fencelock has no server, as it can't read a PostgreSQL's URL from a primary "
          + "DataSource; set fencelock.url or FENCELOCK_URL, or add spring-boot-starter-data-redis");
    }
    throw new IllegalStateException("fencelock has no server; set fencelock.url or FENCELOCK_URL, "
        + "set spring.datasource.url to a PostgreSQL, or add spring-boot-starter-data-redis");
  }

  private static ClientOptions optionsOf(FencelockProperties properties) {
    ClientOptions options = properties.lazy() ? new ClientOptions().lazy() : new ClientOptions();
    if (properties.prefix() != null) {
      options = options.prefix(properties.prefix());
    }
    if (properties.connectTimeout() != null) {
      options = options.connectTimeout(properties.connectTimeout());
    }
    if (properties.responseTimeout() != null) {
      options = options.responseTimeout(properties.responseTimeout());
    }
    if (properties.recoveryPause() != null) {
      options = options.recoveryPause(properties.recoveryPause());
    }
    if (properties.dangerAcceptUnsafeServer()) {
      options = options.dangerAcceptUnsafeServer();
    }
    if (properties.tls().serverName() != null) {
      options = options.tlsServerName(properties.tls().serverName());
    }
    return properties.tls().dangerAcceptInvalidCerts() ? options.dangerAcceptInvalidCerts() : options;
  }

  private static ClientOptions withBundle(ClientOptions options, SslBundle bundle) {
    KeyStore trust = bundle.getStores().getTrustStore();
    KeyStore keys = bundle.getStores().getKeyStore();
    ClientOptions trusting = trust == null ? options : options.tlsTrustStore(trust);
    if (keys == null) {
      return trusting;
    }
    String password = bundle.getKey().getPassword();
    password = password == null ? bundle.getStores().getKeyStorePassword() : password;
    return trusting.tlsKeyStore(keys, password == null ? null : password.toCharArray(), bundle.getKey().getAlias());
  }
}
