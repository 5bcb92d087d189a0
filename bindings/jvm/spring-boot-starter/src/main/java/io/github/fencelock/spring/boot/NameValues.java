package io.github.fencelock.spring.boot;

import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Calendar;
import java.util.Collection;
import java.util.Date;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.Spliterator;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import org.springframework.core.convert.TypeDescriptor;
import org.springframework.expression.TypeConverter;
import org.springframework.util.ObjectUtils;
import org.springframework.util.ReflectionUtils;

/** Checks that a value in a lock's name has the same text as every equal value, in every process. */
final class NameValues {
  /** The classes of Kotlin, Spring Data, Reactor and others that print all their fields, but not their names. */
  private static final Pattern TUPLE = Pattern.compile("(Immutable|Mutable)?(Pair|Triple|Tuple\\d+)");

  /** Throws for a value, given the end of a sentence about it. */
  private final Consumer<String> refuse;

  NameValues(Consumer<String> refuse) {
    this.refuse = refuse;
  }

  /**
   * Checks a value that is inserted into a lock's name by itself. Such a value must not be a collection or an array.
   */
  void checkPart(Object value) {
    if (value instanceof Collection || value.getClass().isArray()) {
      refuse(value, "several items, but would get one lock that excludes none of theirs; call client.lockAll(names), "
          + "or write #{T(String).join(',', #items)} if the items name one thing");
    }
    check(value);
  }

  /** Checks a value that is printed by its {@code toString}. */
  private void check(Object value) {
    if (value == null || value instanceof CharSequence || value instanceof Number) {
      return;
    }
    if (printsIdentity(value)) {
      refuse(value, "no toString without its identity, so each object would get another lock; name its id instead");
    } else if (isInLocalTime(value)) {
      refuse(value, "a text that depends on the host's time zone; name its toInstant() instead");
    } else if (value instanceof Collection<?> items) {
      checkOrder(value, items);
      items.forEach(this::check);
    } else if (value instanceof Map<?, ?> map) {
      if (!(map instanceof SortedMap || map instanceof EnumMap)) {
        checkOrder(value, map.keySet());
      }
      map.entrySet().forEach(this::check);
    } else if (value instanceof Map.Entry<?, ?> entry) {
      check(entry.getKey());
      check(entry.getValue());
    } else if (value instanceof Optional<?> optional) {
      optional.ifPresent(this::check);
    } else if (TUPLE.matcher(value.getClass().getSimpleName()).matches()) {
      ReflectionUtils.doWithFields(value.getClass(), field -> check(field.get(value)),
          field -> !Modifier.isStatic(field.getModifiers()) && field.trySetAccessible());
    } else {
      checkPrintedFields(value);
    }
  }

  /** Returns a converter that also checks each value that an expression turns into text, as in {@code 'a' + #b}. */
  TypeConverter checking(TypeConverter standard) {
    return new TypeConverter() {
      @Override
      public boolean canConvert(TypeDescriptor source, TypeDescriptor target) {
        // Without a conversion, Spring would call toString itself, and bypass the check.
        return target.getType() == String.class || standard.canConvert(source, target);
      }

      @Override
      public Object convertValue(Object value, TypeDescriptor source, TypeDescriptor target) {
        if (value == null || target.getType() != String.class) {
          return standard.convertValue(value, source, target);
        }
        checkPart(value);
        return standard.canConvert(source, target) ? standard.convertValue(value, source, target) : value.toString();
      }
    };
  }

  private static boolean printsIdentity(Object value) {
    Method toString = ReflectionUtils.findMethod(value.getClass(), "toString");
    // A subclass or a proxy may have a toString of its own that prints the one of Object.
    return toString == null || toString.getDeclaringClass() == Object.class
        || String.valueOf(value).contains("@" + ObjectUtils.getIdentityHexString(value));
  }

  /** Whether the value prints an instant in a time zone. JDBC's Date and Time stand for local values already. */
  private static boolean isInLocalTime(Object value) {
    String type = value.getClass().getName();
    return value instanceof Calendar
        || value instanceof Date && !type.equals("java.sql.Date") && !type.equals("java.sql.Time");
  }

  /** Refuses items that an equal {@code owner} may print in another order. Sets are equal whatever their order is. */
  private void checkOrder(Object owner, Collection<?> items) {
    if (items.size() < 2 || items instanceof SortedSet || items instanceof EnumSet) {
      return;
    }
    if (!items.spliterator().hasCharacteristics(items instanceof Set ? Spliterator.SORTED : Spliterator.ORDERED)) {
      refuse(owner, "no fixed order, so equal ones could get different locks; use a List, a TreeSet or a TreeMap");
    }
  }

  /** Checks the fields that a text shows as {@code name=value}, as those of records, Lombok and Kotlin do. */
  private void checkPrintedFields(Object value) {
    String text = String.valueOf(value);
    if (text.indexOf('=') < 0) {
      return;
    }
    ReflectionUtils.doWithFields(value.getClass(), field -> {
      Object member = field.get(value);
      if (member != value && text.contains(field.getName() + "=" + member)) {
        check(member);
      }
    }, field -> isShown(field, text) && field.trySetAccessible());
  }

  /** Other fields are not read, as printing one could load an entity's relation. */
  private static boolean isShown(Field field, String text) {
    int at = text.indexOf(field.getName() + "=");
    while (at > 0 && Character.isJavaIdentifierPart(text.charAt(at - 1))) {
      at = text.indexOf(field.getName() + "=", at + 1);
    }
    return at >= 0 && !Modifier.isStatic(field.getModifiers());
  }

  private void refuse(Object value, String problem) {
    refuse.accept("prints a " + value.getClass().getTypeName() + ", which has " + problem);
  }
}
