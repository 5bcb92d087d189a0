package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.Lock;
import io.github.fencelock.SpringTransaction;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.UnaryOperator;
import java.util.regex.Pattern;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.expression.EvaluationContext;
import org.springframework.expression.EvaluationException;
import org.springframework.expression.Expression;
import org.springframework.expression.ParseException;
import org.springframework.expression.ParserContext;
import org.springframework.expression.TypeConverter;
import org.springframework.expression.common.CompositeStringExpression;
import org.springframework.expression.common.LiteralExpression;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.expression.spel.support.StandardEvaluationContext;
import org.springframework.format.datetime.standard.DurationFormatterUtils;

/** A method's {@link Locked} annotation, parsed and checked. */
final class LockedMethod {
  private static final ParameterNameDiscoverer PARAMETER_NAMES = new DefaultParameterNameDiscoverer();
  private static final Pattern VARIABLE = Pattern.compile("#\\p{javaJavaIdentifierStart}");
  private static final Pattern POSITION = Pattern.compile("[ap]\\d{1,3}");
  /** The start of a field of a format string, such as Python's. */
  private static final Pattern FIELD = Pattern.compile("\\{(\\p{javaJavaIdentifierPart}+)[.\\[}]");

  final boolean untilCommit;
  final boolean returnsAsyncFuture;
  private final Method method;
  private final List<String> parameterNames;
  private final List<Expression> nameParts;
  private final Duration timeout;
  private final Duration ttl;
  private final String group;

  /** {@code resolve} replaces the placeholders of properties. */
  LockedMethod(Method method, Class<?> beanType, Locked locked, UnaryOperator<String> resolve) {
    this.method = method;
    Lockability.check(method, beanType);
    this.returnsAsyncFuture = Lockability.returnsAsyncFuture(method);
    String[] names = PARAMETER_NAMES.getParameterNames(method);
    this.parameterNames = names == null ? List.of() : Arrays.asList(names);
    Expression name = parse(resolve.apply(locked.value()));
    this.nameParts =
        name instanceof CompositeStringExpression parts ? Arrays.asList(parts.getExpressions()) : List.of(name);
    checkHasNoBareVariable();
    this.timeout = duration(resolve.apply(locked.timeout()));
    this.ttl = duration(resolve.apply(locked.ttl()));
    this.group = resolve.apply(locked.group());
    this.untilCommit = locked.untilCommit();
  }

  private Expression parse(String template) {
    try {
      return new SpelExpressionParser().parseExpression(template, ParserContext.TEMPLATE_EXPRESSION);
    } catch (ParseException failure) {
      throw new IllegalStateException(this + " has an invalid name (" + failure.getMessage()
          + "); write a template such as invoice-#{#id}", failure);
    }
  }

  private Duration duration(String text) {
    // Spring reads "-" as zero, which is what a default in the shell's style, "${wait:-}", resolves to.
    if (!text.isEmpty() && text.chars().noneMatch(Character::isDigit)) {
      throw new IllegalArgumentException(this + " has an invalid time: '" + text + "'; write one such as 5s");
    }
    return text.isEmpty() ? null : DurationFormatterUtils.detectAndParse(text);
  }

  /** Refuses {@code #id} and {@code {id}}, with which all calls would silently share one lock. */
  private void checkHasNoBareVariable() {
    for (Expression part : nameParts) {
      String text = part.getExpressionString();
      // Beside an expression, braces are rather a hash tag of Redis.
      boolean hasBraces = nameParts.size() == 1 && FIELD.matcher(text).results().anyMatch(
          field -> parameterNames.contains(field.group(1)) || isPosition("p" + field.group(1)));
      if (part instanceof LiteralExpression && (hasBraces || VARIABLE.matcher(text).find())) {
        throw new IllegalStateException(this + " has a variable outside of #{…}: " + text
            + "; write a template such as invoice-#{#id}, or #{'…'} for literal text");
      }
    }
  }

  /** Whether a variable such as {@code p0} names a parameter by its position. */
  private boolean isPosition(String variable) {
    return POSITION.matcher(variable).matches() && Integer.parseInt(variable.substring(1)) < method.getParameterCount();
  }

  /** Returns the lock's name for a call. */
  String name(Object target, Object[] arguments) {
    StandardEvaluationContext context = new MethodBasedEvaluationContext(target, method, arguments, PARAMETER_NAMES) {
      @Override
      public Object lookupVariable(String variable) {
        Object value = super.lookupVariable(variable);
        // Spring takes an unknown variable for null, so 'invoice-' + #typo would be one name for all calls.
        if (value == null && !parameterNames.contains(variable) && !isPosition(variable)) {
          throw new IllegalArgumentException(LockedMethod.this + " has no parameter " + variable
              + "; check the name, and compile with -parameters");
        }
        return value;
      }
    };
    StringBuilder name = new StringBuilder();
    TypeConverter standard = context.getTypeConverter();
    for (Expression part : nameParts) {
      NameValues values = new NameValues(problem -> {
        throw new IllegalArgumentException(this + ": " + part.getExpressionString() + " " + problem);
      });
      context.setTypeConverter(values.checking(standard));
      Object value = evaluate(part, context);
      if (value == null) {
        throw new IllegalArgumentException(this + ": " + part.getExpressionString()
            + " is null; check the argument");
      }
      values.checkPart(value);
      name.append(value);
    }
    return name.toString();
  }

  private Object evaluate(Expression part, EvaluationContext context) {
    try {
      return part.getValue(context);
    } catch (EvaluationException failure) {
      throw new IllegalArgumentException(this + ": " + part.getExpressionString() + " gives no name ("
          + failure.getMessage() + "); check the argument, which is written as #name", failure);
    }
  }

  Lease acquire(Client client, String name, List<SpringTransaction> joined) {
    Lock lock = client.lock(name);
    lock = ttl == null ? lock : lock.ttl(ttl);
    lock = untilCommit ? lock : lock.untilCommit(false);
    lock = group.isEmpty() ? lock : lock.group(group);
    try {
      return lock.acquireIn(joined, timeout);
    } catch (InterruptedException interrupted) {
      // The method may not declare this exception.
      Thread.currentThread().interrupt();
      CancellationException cancelled = new CancellationException("interrupted while waiting for " + lock);
      cancelled.initCause(interrupted);
      throw cancelled;
    }
  }

  /** Waits for the future of an {@code @Async} method, as Spring would do on this thread only after the release. */
  void awaitWork(Object result) {
    if (returnsAsyncFuture && result instanceof Future<?> work) {
      try {
        work.get();
      } catch (ExecutionException | CancellationException failed) {
        // The future reports its failure to the caller.
      } catch (InterruptedException interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  static String describe(Method method) {
    return "@Locked method " + method.getDeclaringClass().getName() + "." + method.getName();
  }

  @Override
  public String toString() {
    return describe(method);
  }
}
