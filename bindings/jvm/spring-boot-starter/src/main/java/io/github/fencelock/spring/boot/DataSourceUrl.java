package io.github.fencelock.spring.boot;

import java.util.List;
import javax.sql.DataSource;
import org.springframework.beans.factory.BeanCreationException;
import org.springframework.beans.factory.BeanCurrentlyInCreationException;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/** Finds the URL of the PostgreSQL that the service uses. Its beans override {@code spring.datasource.*}. */
final class DataSourceUrl {
  /** Where Spring Boot 3 and 4 have the type by which Testcontainers and Docker Compose name a database. */
  private static final List<String> DETAILS_TYPES = List.of(
      "org.springframework.boot.autoconfigure.jdbc.JdbcConnectionDetails",
      "org.springframework.boot.jdbc.autoconfigure.JdbcConnectionDetails");

  /** The value of {@code fencelock.url} by which a service that also has Redis chooses its database. */
  private static final String OWN_DATABASE = "${spring.datasource.url}";

  private final ConfigurableListableBeanFactory beans;
  private final Environment environment;
  private final JdbcSettings properties;

  DataSourceUrl(ConfigurableListableBeanFactory beans, Environment environment) {
    this.beans = beans;
    this.environment = environment;
    this.properties = JdbcSettings.ofProperties(environment);
  }

  /** Returns the URL with the login; null if the service has no PostgreSQL. */
  String get() {
    JdbcSettings used = readBean(DataSource.class);
    JdbcSettings settings = used == null ? readDeclared() : used;
    if (!JdbcSettings.isPostgres(settings.url)) {
      return null;
    }
    if (used == null && beans.getBeanNamesForType(DataSource.class).length > 0) {
      System.getLogger("io.github.fencelock").log(System.Logger.Level.WARNING,
          "fencelock can't read a PostgreSQL's URL from a primary DataSource, so it locks in the database of "
              + "JdbcConnectionDetails or spring.datasource.url, which the service may not use; set fencelock.url");
    }
    return properties.complete(settings.complete(settings.url));
  }

  /** Returns the URL for this value of {@code fencelock.url}, with the service's login if it is for its database. */
  String resolve(String given) {
    // This binder leaves placeholders as they are.
    String written = new Binder(ConfigurationPropertySources.get(environment))
        .bind("fencelock.url", String.class).orElse(null);
    String own = OWN_DATABASE.equals(written) ? get() : null;
    if (own != null) {
      return own;
    }
    if (!JdbcSettings.isPostgres(given)) {
      return given;
    }
    JdbcSettings used = readBean(DataSource.class);
    return properties.complete((used == null ? readDeclared() : used).complete(given));
  }

  /** Returns the settings from which Spring Boot would make a data source. */
  private JdbcSettings readDeclared() {
    ClassLoader loader = beans.getBeanClassLoader();
    for (String type : DETAILS_TYPES) {
      JdbcSettings details =
          ClassUtils.isPresent(type, loader) ? readBean(ClassUtils.resolveClassName(type, loader)) : null;
      // Boot's own details only repeat the general properties, which those of the pool override.
      if (details != null && !details.url.equals(readGeneralUrl())) {
        return details;
      }
    }
    return properties;
  }

  private String readGeneralUrl() {
    return Binder.get(environment).bind("spring.datasource.url", String.class).orElse(null);
  }

  /** Returns the settings of the only or primary bean of a type; null unless they name a PostgreSQL. */
  private JdbcSettings readBean(Class<?> type) {
    try {
      Object bean = beans.getBeanProvider(type).getIfUnique();
      JdbcSettings settings = bean == null ? null : JdbcSettings.ofBean(bean);
      return settings != null && JdbcSettings.isPostgres(settings.url) ? settings : null;
    } catch (BeanCreationException failed) {
      // The bean may itself need the client, such as to migrate its database under a lock.
      if (failed.contains(BeanCurrentlyInCreationException.class)) {
        return null;
      }
      throw failed;
    }
  }
}
