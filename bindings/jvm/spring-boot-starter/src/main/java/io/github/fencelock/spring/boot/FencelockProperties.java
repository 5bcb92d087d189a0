package io.github.fencelock.spring.boot;

import java.time.Duration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties that begin with {@code fencelock}.
 *
 * @param url URL of the server, also from the environment variable FENCELOCK_URL. Default: the
 *     server of the RedisConnectionFactory bean, or of the RedissonClient bean, or else the
 *     PostgreSQL of the DataSource bean. For that database, the login is also that of the bean.
 * @param prefix Text that is prepended to every lock's name.
 * @param connectTimeout How long connecting may take. Default 5 s.
 * @param responseTimeout How long the server may take to respond to a request. Default 5 s.
 * @param recoveryPause How long Redis grants no lock after a restart or a fail-over, so that holders
 *     can restore their leases: 1 s to 1 h, or 0 for no pause. No TTL may be longer. Default: about
 *     1 s, which limits no TTL.
 * @param dangerAcceptUnsafeServer Whether to take locks on a Redis that reports that it can't keep
 *     them, such as one with the eviction policy allkeys-lru. Two clients can then hold one lock.
 * @param lazy Whether to connect at the first use of a lock, so the service starts without a server.
 * @param shutdownGrace How long held locks are renewed when the service stops, so work can finish.
 * @param tls Settings for TLS.
 * @param lockRegistry Settings of Spring Integration's LockRegistry.
 * @param shedlock Settings of ShedLock's LockProvider.
 */
@ConfigurationProperties("fencelock")
public record FencelockProperties(
    String url,
    String prefix,
    Duration connectTimeout,
    Duration responseTimeout,
    Duration recoveryPause,
    boolean dangerAcceptUnsafeServer,
    @DefaultValue("true") boolean lazy,
    @DefaultValue("10s") Duration shutdownGrace,
    @DefaultValue Tls tls,
    @DefaultValue Registry lockRegistry,
    @DefaultValue Shedlock shedlock) {

  /** Hides the URL, which may have a password. */
  @Override
  public String toString() {
    return "FencelockProperties";
  }

  /**
   * The properties for TLS.
   *
   * @param bundle Name of the SSL bundle with the CAs and the client certificate. Default without a
   *     URL: that of spring.data.redis.ssl.bundle.
   * @param serverName Name that the server's certificate must be for. Default: the host.
   * @param dangerAcceptInvalidCerts Whether to accept any certificate. An attacker on the network can
   *     then read the password and grant locks.
   */
  public record Tls(String bundle, String serverName, boolean dangerAcceptInvalidCerts) {}

  /**
   * The properties of the {@code LockRegistry}.
   *
   * @param key Text before each lock's key, as the registryKey of RedisLockRegistry.
   * @param expireAfter Time after which a lock expires. Default: locks are renewed.
   */
  public record Registry(@DefaultValue("locks") String key, Duration expireAfter) {}

  /**
   * The properties of the {@code LockProvider}.
   *
   * @param keyPrefix First part of each key, as in ShedLock's providers for Redis.
   * @param environment Second part of each key, as in ShedLock's providers for Redis.
   * @param ttl How long a host may be cut off before another one runs its job: 50 ms to 1 h.
   *     Default: the job's lockAtMostFor.
   */
  public record Shedlock(
      @DefaultValue("job-lock") String keyPrefix,
      @DefaultValue("default") String environment,
      Duration ttl) {}
}
