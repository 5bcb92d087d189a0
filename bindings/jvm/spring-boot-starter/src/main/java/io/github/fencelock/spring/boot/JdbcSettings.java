package io.github.fencelock.spring.boot;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.InvalidPropertyException;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/** A JDBC URL, and the login and the driver's properties that a service gives beside it. */
final class JdbcSettings {
  private static final Pattern POSTGRES = Pattern.compile("jdbc:([\\w-]+:)*postgresql:");

  /** The JDBC driver's properties for the login and for TLS, which are copied to the URL. */
  private static final Pattern PASSED_PROPERTIES = Pattern.compile("user|password|channelBinding|ssl.*");

  /** Ends the search for a pool inside wrappers that return each other. */
  private static final int MAX_WRAPPERS = 16;

  /** Null if the settings name no database. */
  final String url;
  private final Map<String, String> parameters = new TreeMap<>();

  private JdbcSettings(String url, String user, String password, Map<?, ?> driverProperties) {
    this.url = url;
    parameters.put("user", user);
    parameters.put("password", password);
    if (driverProperties != null) {
      driverProperties.forEach((name, value) -> parameters.put(name.toString(), value.toString()));
    }
  }

  /** Reads {@code spring.datasource.*} with Boot's Binder, which keeps a password that looks like a placeholder. */
  static JdbcSettings ofProperties(Environment environment) {
    Binder binder = Binder.get(environment);
    return new JdbcSettings(
        readSetting(binder, "hikari.jdbc-url", "url"),
        readSetting(binder, "hikari.username", "username"),
        readSetting(binder, "hikari.password", "password"),
        binder.bind("spring.datasource.hikari.data-source-properties", Bindable.mapOf(String.class, String.class))
            .orElse(null));
  }

  /** Reads the getters of a {@code DataSource} or of {@code JdbcConnectionDetails}. It opens no connection. */
  static JdbcSettings ofBean(Object bean) {
    Object source = bean;
    Map<String, String> login = Map.of();
    for (int depth = 0; depth < MAX_WRAPPERS; depth++) {
      login = login.isEmpty() ? readAdapterLogin(source) : login;
      Object inner = unwrap(source);
      if (inner == null || inner == source) {
        break;
      }
      source = inner;
    }
    JdbcSettings settings = new JdbcSettings(
        readUrl(source),
        readGetter(source, String.class, "username", "user"),
        // Tomcat's pool returns a notice in place of its password.
        readGetter(source, String.class, "poolProperties.password", "password"),
        readGetter(source, Map.class, "dataSourceProperties", "connectionProperties", "dbProperties"));
    settings.parameters.putAll(login);
    return settings;
  }

  /** Reads the login of a {@code UserCredentialsDataSourceAdapter}, which has no getters for it. */
  private static Map<String, String> readAdapterLogin(Object source) {
    DirectFieldAccessor fields = new DirectFieldAccessor(source);
    if (ClassUtils.hasMethod(source.getClass(), "removeCredentialsFromCurrentThread")
        && fields.isReadableProperty("username") && fields.isReadableProperty("password")
        && fields.getPropertyValue("username") instanceof String user && !user.isEmpty()) {
      return Map.of("user", user, "password", fields.getPropertyValue("password") instanceof String text ? text : "");
    }
    return Map.of();
  }

  static boolean isPostgres(String url) {
    return url != null && POSTGRES.matcher(url).lookingAt();
  }

  /**
   * Adds the login to a URL of this database, and returns any other URL as it is. The URL's own parameters win, as in
   * the JDBC driver.
   */
  String complete(String target) {
    if (url == null || !withoutQuery(url).equals(withoutQuery(target))) {
      return target;
    }
    StringBuilder completed = new StringBuilder(target);
    parameters.forEach((name, value) -> {
      boolean isGiven = hasParameter(target, name) || name.equals("password") && hasParameter(target, "password_file");
      if (PASSED_PROPERTIES.matcher(name).matches() && StringUtils.hasLength(value) && !isGiven) {
        completed.append(completed.indexOf("?") < 0 ? '?' : '&').append(name).append('=');
        completed.append(URLEncoder.encode(value, StandardCharsets.UTF_8).replace("+", "%20"));
      }
    });
    return completed.toString();
  }

  /** Returns the data source inside a proxy or a wrapper; null or the source itself if there is none. */
  private static Object unwrap(Object source) {
    Object inner = AopProxyUtils.getSingletonTarget(source);
    inner = inner == null ? readGetter(source, DataSource.class, "targetDataSource") : inner;
    if (inner != null || readUrl(source) != null) {
      return inner;
    }
    inner = readGetter(source, DataSource.class, "dataSource");
    try {
      return inner == null && source instanceof DataSource wrapper ? wrapper.unwrap(DataSource.class) : inner;
    } catch (SQLException | RuntimeException noWrapper) {
      return null;
    }
  }

  private static String readUrl(Object source) {
    String url = readGetter(source, String.class, "jdbcUrl", "url");
    if (!isPostgres(url) || readGetter(source, String[].class, "serverNames") == null) {
      return url;
    }
    // The driver's own data sources print every default into their URL, and fencelock refuses unknown parameters.
    return Arrays.stream(url.split("[?&]")).skip(1)
        .filter(parameter -> PASSED_PROPERTIES.matcher(parameter.split("=", 2)[0]).matches())
        .collect(Collectors.joining("&", withoutQuery(url) + "?", ""));
  }

  /** Returns the first of these properties that the bean has with this type, or null. */
  private static <T> T readGetter(Object bean, Class<T> type, String... names) {
    BeanWrapper getters = new BeanWrapperImpl(bean);
    for (String name : names) {
      try {
        Object value = getters.getPropertyValue(name);
        if (type.isInstance(value)) {
          return type.cast(value);
        }
      } catch (InvalidPropertyException unreadable) {
        // The bean lacks this getter, or refuses to answer.
      }
    }
    return null;
  }

  /** Reads the connection pool's setting, or else the general one. */
  private static String readSetting(Binder binder, String ofPool, String general) {
    return binder.bind("spring.datasource." + ofPool, String.class)
        .orElseGet(() -> binder.bind("spring.datasource." + general, String.class).orElse(null));
  }

  private static boolean hasParameter(String url, String parameter) {
    return url.contains("?" + parameter + "=") || url.contains("&" + parameter + "=");
  }

  private static String withoutQuery(String url) {
    return url.split("\\?", 2)[0];
  }
}
