package io.github.fencelock.spring.boot;

import io.github.fencelock.SpringTransaction;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import org.aopalliance.aop.Advice;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.Pointcuts;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.util.ReflectionUtils;

/**
 * Finds the transactions in which a {@link Locked} method can write. It asks the interceptor that applies the
 * method's propagation, so every annotation and qualifier means the same as to Spring.
 */
final class JoinedTransactions {
  /** The interceptor's protected method that chooses a manager. Without it, every method counts as joining. */
  private static final Optional<Method> DETERMINE_MANAGER =
      Optional.ofNullable(ReflectionUtils.findMethod(
              TransactionInterceptor.class, "determineTransactionManager", TransactionAttribute.class, Class.class))
          .filter(Method::trySetAccessible);

  private JoinedTransactions() {}

  /** Returns the open transactions that a call joins. They keep its lock held after it returns, until they end. */
  static List<SpringTransaction> open(MethodInvocation call, Advisor lockAdvisor) {
    List<SpringTransaction> joined = all(call, lockAdvisor);
    // A call in a hook can still write on the connection of the finished transaction.
    if (joined.removeIf(SpringTransaction::isOver)) {
      SpringTransaction.writable().stream().filter(it -> it.isOfHooks() && !joined.contains(it)).forEach(joined::add);
    }
    return joined;
  }

  /** Refuses a {@code @Transactional} method that would join a finished transaction, from one of its hooks. */
  static void checkJoinsNoFinished(MethodInvocation call, Advisor lockAdvisor, LockedMethod method) {
    if (all(call, lockAdvisor).stream().noneMatch(SpringTransaction::isOver)) {
      return;
    }
    Class<?> type = AopUtils.getTargetClass(call.getThis());
    if (Stream.concat(advisorsOf(proxyOf(call)), advisorsOf(call.getThis())).anyMatch(
        advisor -> advisor.getAdvice() instanceof TransactionInterceptor interceptor
            && isAppliedTo(advisor, call, type) && attributeOf(interceptor, call, type) != null)) {
      throw new IllegalTransactionStateException(method + " was called in a hook or listener of a finished "
          + "transaction, where a write may never commit; give it @Transactional(propagation = REQUIRES_NEW), or "
          + "remove @Transactional if it uses no database");
    }
  }

  /** Returns the open transactions that are suspended during a call, which does not see their writes. */
  static List<SpringTransaction> suspended(MethodInvocation call, Advisor lockAdvisor) {
    List<SpringTransaction> joined = all(call, lockAdvisor);
    return SpringTransaction.all().stream()
        .filter(around -> !around.isOver() && !around.isOfHooks() && !joined.contains(around)).toList();
  }

  /**
   * Prepares for the transaction that the call itself may begin. Returns null if the method is not transactional, or if
   * other advice lies between its lock and its transaction: a retry there would run unlocked after the first attempt.
   */
  static OwnTransaction own(MethodInvocation call, Advisor lockAdvisor) {
    Class<?> type = AopUtils.getTargetClass(call.getThis());
    Advice next = advisorsInside(call, lockAdvisor)
        .filter(advisor -> advisor != lockAdvisor && isAppliedTo(advisor, call, type))
        .findFirst().map(Advisor::getAdvice).orElse(null);
    if (!(next instanceof TransactionInterceptor interceptor)) {
      return null;
    }
    return Optional.ofNullable(attributeOf(interceptor, call, type))
        .flatMap(attribute -> managerOf(interceptor, attribute, type))
        .map(manager -> new OwnTransaction(manager, open(call, lockAdvisor))).orElse(null);
  }

  /** Returns the transactions on whose connections the statements of a call run, also those that are over. */
  private static List<SpringTransaction> all(MethodInvocation call, Advisor lockAdvisor) {
    // Statements run in each open transaction unless its own manager suspends it, also without an annotation.
    List<SpringTransaction> joined = new ArrayList<>(SpringTransaction.bound());
    if (joined.isEmpty()) {
      return joined;
    }
    Class<?> type = AopUtils.getTargetClass(call.getThis());
    advisorsInside(call, lockAdvisor).forEach(advisor -> {
      if (advisor.getAdvice() instanceof TransactionInterceptor interceptor && isAppliedTo(advisor, call, type)) {
        TransactionAttribute attribute = attributeOf(interceptor, call, type);
        if (attribute != null && !isJoining(attribute)) {
          managerOf(interceptor, attribute, type).map(SpringTransaction::joinedBy).ifPresent(joined::remove);
          // The method does not join its caller's transaction. A finished transaction whose manager is unknown is
          // assumed to be that one.
          joined.removeIf(finished -> finished.isOver() && !finished.isReported());
        }
      }
    });
    return joined;
  }

  private static TransactionAttribute attributeOf(
      TransactionInterceptor interceptor, MethodInvocation call, Class<?> type) {
    return interceptor.getTransactionAttributeSource().getTransactionAttribute(call.getMethod(), type);
  }

  private static boolean isJoining(TransactionAttribute attribute) {
    return switch (attribute.getPropagationBehavior()) {
      case TransactionDefinition.PROPAGATION_REQUIRES_NEW,
          TransactionDefinition.PROPAGATION_NOT_SUPPORTED,
          TransactionDefinition.PROPAGATION_NEVER -> false;
      default -> true;
    };
  }

  /**
   * Returns the advisors that run inside the lock. A transaction that begins outside is the current one, whatever its
   * propagation. The target is a proxy too if it is a repository of Spring Data.
   */
  private static Stream<Advisor> advisorsInside(MethodInvocation call, Advisor lockAdvisor) {
    return Stream.concat(
        advisorsOf(proxyOf(call)).dropWhile(advisor -> advisor != lockAdvisor), advisorsOf(call.getThis()));
  }

  private static Object proxyOf(MethodInvocation call) {
    return call instanceof ProxyMethodInvocation proxied ? proxied.getProxy() : null;
  }

  private static Stream<Advisor> advisorsOf(Object bean) {
    return bean instanceof Advised advised ? Arrays.stream(advised.getAdvisors()) : Stream.empty();
  }

  private static boolean isAppliedTo(Advisor advisor, MethodInvocation call, Class<?> type) {
    return !(advisor instanceof PointcutAdvisor selective)
        || Pointcuts.matches(selective.getPointcut(), call.getMethod(), type, call.getArguments());
  }

  private static Optional<TransactionManager> managerOf(
      TransactionInterceptor interceptor, TransactionAttribute attribute, Class<?> type) {
    return DETERMINE_MANAGER.map(method -> (TransactionManager)
        TransactionWatcher.withoutProxy(ReflectionUtils.invokeMethod(method, interceptor, attribute, type)));
  }
}
