package io.github.fencelock.spring.boot;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import org.springframework.util.StringUtils;

/** Builds a URL from the service's PostgreSQL settings, {@code spring.datasource.*}. */
final class DataSourceUrl {
  private static final Pattern POSTGRES = Pattern.compile("jdbc:([\\w-]+:)*postgresql:");

  /** The JDBC driver's properties for the login and for TLS, which are copied to the URL. */
  private static final Pattern PASSED_PROPERTIES = Pattern.compile("user|password|channelBinding|ssl.*");

  private final Environment environment;

  /** The data source's JDBC URL; null if it is missing or not for PostgreSQL. */
  private final String url;

  DataSourceUrl(Environment environment) {
    this.environment = environment;
    String given = readSetting("hikari.jdbc-url", "url");
    this.url = given != null && POSTGRES.matcher(given).lookingAt() ? given : null;
  }

  /** Returns the URL with the login; null if the service has no PostgreSQL. */
  String get() {
    return url == null ? null : complete(url);
  }

  /**
   * Adds the login to a URL of the service's database, and returns any other URL as it is. The
   * URL's own parameters win, as in the JDBC driver.
   */
  String complete(String target) {
    if (url == null || !withoutQuery(url).equals(withoutQuery(target))) {
      return target;
    }
    Map<String, String> parameters = new TreeMap<>();
    parameters.put("user", readSetting("hikari.username", "username"));
    parameters.put("password", readSetting("hikari.password", "password"));
    Binder.get(environment)
        .bind("spring.datasource.hikari.data-source-properties", Bindable.mapOf(String.class, String.class))
        .ifBound(parameters::putAll);
    if (hasParameter(target, "password_file")) {
      parameters.remove("password");
    }
    StringBuilder completed = new StringBuilder(target);
    parameters.forEach((name, value) -> {
      if (PASSED_PROPERTIES.matcher(name).matches() && StringUtils.hasLength(value) && !hasParameter(target, name)) {
        completed.append(completed.indexOf("?") < 0 ? '?' : '&').append(name).append('=');
        completed.append(URLEncoder.encode(value, StandardCharsets.UTF_8).replace("+", "%20"));
      }
    });
    return completed.toString();
  }

  /**
   * Reads the connection pool's setting, or else the general one. It uses Boot's Binder, which leaves
   * text in a password unchanged if it only looks like a placeholder.
   */
  private String readSetting(String ofPool, String general) {
    Binder binder = Binder.get(environment);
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
