package io.github.fencelock.spring.boot;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.HashSet;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.Pointcuts;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.util.ReflectionUtils;

/**
 * Finds the open transactions in which a {@link Locked} method has run. It asks the interceptor that applies the
 * method's propagation, so every annotation and qualifier means the same as to Spring.
 */
final class JoinedTransactions {
  /** The interceptor's protected method that chooses a manager. Without it, every method counts as joining. */
  private static final Optional<Method> DETERMINE_MANAGER =
      findDetermineManager(TransactionAttribute.class, Class.class)
          // Before Spring 6.2, the bean's class played no part.
          .or(() -> findDetermineManager(TransactionAttribute.class));

  private JoinedTransactions() {}

  /** Hands the lock of a call that has just ended to each transaction that it has joined. */
  static void keep(HeldLocks.Hold hold, LockedMethod method, MethodInvocation call, Advisor lockAdvisor) {
    Set<OpenTransaction> joined = new HashSet<>();
    // Statements run in each open transaction unless its own manager suspends it, also without an annotation.
    OpenTransaction.bound().forEach(joined::add);
    Class<?> type = AopUtils.getTargetClass(call.getThis());
    advisorsInside(call, lockAdvisor).forEach(advisor -> {
      if (advisor.getAdvice() instanceof TransactionInterceptor interceptor && isAppliedTo(advisor, call, type)) {
        TransactionAttribute attribute =
            interceptor.getTransactionAttributeSource().getTransactionAttribute(call.getMethod(), type);
        managerOf(interceptor, attribute, type).flatMap(OpenTransaction::of).ifPresent(open -> {
          if (!leavesWorkIn(open, attribute)) {
            joined.remove(open);
          }
        });
      }
    });
    joined.forEach(open -> open.kept.add(hold));
    if (joined.stream().anyMatch(OpenTransaction::isOver)) {
      method.warnOfCallInHook();
    }
  }

  private static boolean leavesWorkIn(OpenTransaction open, TransactionAttribute attribute) {
    return switch (attribute.getPropagationBehavior()) {
      case TransactionDefinition.PROPAGATION_REQUIRES_NEW,
          TransactionDefinition.PROPAGATION_NOT_SUPPORTED,
          TransactionDefinition.PROPAGATION_NEVER -> false;
      // The method's own savepoint ends after all that began within it.
      case TransactionDefinition.PROPAGATION_NESTED -> !open.kept.isLastNestedUndone();
      default -> true;
    };
  }

  /**
   * Returns the advisors that run inside the lock. A transaction that begins outside is the current one, whatever its
   * propagation. The target is a proxy too if it is a repository of Spring Data.
   */
  private static Stream<Advisor> advisorsInside(MethodInvocation call, Advisor lockAdvisor) {
    Object proxy = call instanceof ProxyMethodInvocation proxied ? proxied.getProxy() : null;
    return Stream.concat(advisorsOf(proxy).dropWhile(advisor -> advisor != lockAdvisor), advisorsOf(call.getThis()));
  }

  private static Stream<Advisor> advisorsOf(Object bean) {
    return bean instanceof Advised advised ? Arrays.stream(advised.getAdvisors()) : Stream.empty();
  }

  private static boolean isAppliedTo(Advisor advisor, MethodInvocation call, Class<?> type) {
    return advisor instanceof PointcutAdvisor selective
        && Pointcuts.matches(selective.getPointcut(), call.getMethod(), type, call.getArguments());
  }

  private static Optional<TransactionManager> managerOf(
      TransactionInterceptor interceptor, TransactionAttribute attribute, Class<?> type) {
    if (attribute == null) {
      return Optional.empty();
    }
    return DETERMINE_MANAGER.map(method -> {
      Object[] arguments = Arrays.copyOf(new Object[] {attribute, type}, method.getParameterCount());
      return (TransactionManager)
          TransactionWatcher.withoutProxy(ReflectionUtils.invokeMethod(method, interceptor, arguments));
    });
  }

  private static Optional<Method> findDetermineManager(Class<?>... parameters) {
    Method method = ReflectionUtils.findMethod(TransactionInterceptor.class, "determineTransactionManager", parameters);
    return Optional.ofNullable(method).filter(Method::trySetAccessible);
  }
}
