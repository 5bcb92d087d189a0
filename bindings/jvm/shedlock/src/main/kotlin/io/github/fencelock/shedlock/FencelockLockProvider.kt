package io.github.fencelock.shedlock

import io.github.fencelock.Client
import io.github.fencelock.ClosedException
import io.github.fencelock.Fencelock
import io.github.fencelock.FencelockException
import io.github.fencelock.InternalFencelockApi
import io.github.fencelock.KeyCheck
import io.github.fencelock.Lease
import io.github.fencelock.LockLostException
import io.github.fencelock.UnavailableException
import io.github.fencelock.UnsupportedException
import io.github.fencelock.registerJob
import io.github.fencelock.withFullServerText
import net.javacrumbs.shedlock.core.AbstractSimpleLock
import net.javacrumbs.shedlock.core.ClockProvider
import net.javacrumbs.shedlock.core.ExtensibleLockProvider
import net.javacrumbs.shedlock.core.LockConfiguration
import net.javacrumbs.shedlock.core.SimpleLock
import java.nio.ByteBuffer
import java.nio.CharBuffer
import java.time.Duration
import java.time.Instant
import java.time.temporal.ChronoUnit.MILLIS
import java.util.Optional
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.ScheduledThreadPoolExecutor
import java.util.concurrent.TimeUnit.MILLISECONDS
import java.util.concurrent.TimeUnit.NANOSECONDS
import java.util.concurrent.TimeUnit.SECONDS

/** The shortest TTL that fencelock accepts. */
private val MIN_TTL: Duration = Duration.ofMillis(50)

/** The longest TTL of a lease that is renewed. */
private val MAX_RENEWED_TTL: Duration = Duration.ofHours(1)

/** The longest group that fencelock accepts, in bytes. */
private const val MAX_GROUP_BYTES = 64

/** How many jobs get the warning about a renewed lock. A program may use a new name for each order. */
private const val MAX_WARNED_JOBS = 1000

/** The default key prefix, as in ShedLock's providers for Redis. */
private const val DEFAULT_PREFIX = "job-lock:default:"

/** What ShedLock's provider for Spring Data Redis throws if the server is full: its message, and that of its cause. */
private const val FULL_SERVER_TEXT = "Error in execution; OOM command not allowed when used memory > 'maxmemory'."

/** The metrics group of every lock except the job's own. */
private const val AUX_GROUP = "lockAtLeastFor"

/**
 * Runs each of ShedLock's jobs on one host, with fencelock's locks:
 *
 * ```java
 * @Bean
 * LockProvider lockProvider(Client client) {
 *   return new FencelockLockProvider(client, "default");
 * }
 * ```
 *
 * `lockAtMostFor` and `lockAtLeastFor` work as with every provider: a host that dies, hangs or is cut off from the
 * server keeps its job until `lockAtMostFor`. With a `ttl`, the lock is renewed instead, and another host may run
 * the job after that time. ZooKeeper, Kubernetes, and a `lockAtMostFor` above 24 h outside Redis, allow only a renewed
 * lock. Without a `ttl`, the provider then warns once for each job.
 *
 * A job has one lock, `job-lock:default:<name>`. On Redis without a `ttl`, that lock also keeps `lockAtLeastFor`, as in
 * ShedLock's own provider. But a renewed lock ends soon after a crash, and other servers can't shorten a lock at the
 * job's end. There a guard, `job-lock:default:<name>:lockAtLeastFor`, keeps that time. More than 24 h needs Redis, and
 * ZooKeeper and Kubernetes keep none. [lock] then throws an [UnsupportedException] before the job runs.
 *
 * Both times count from each call of [lock], as with `usingDbTime()` of ShedLock's JDBC provider. So a program may use
 * one `LockConfiguration` for many runs.
 *
 * A job's lock is measured in a group with the job's name, and all further locks in the group `lockAtLeastFor`.
 *
 * Its limits:
 * - A job gets no fencing token, because ShedLock passes nothing to the job.
 * - On Redis, set `lockAtLeastFor` and `ttl` the same way on all hosts. Otherwise, if a host with both options dies or
 *   closes its client, a host with neither can repeat its job too early.
 * - A `lockAtMostFor` of zero is refused.
 * - On stores other than Redis, `extend` can't set a fixed expiry of more than 24 h. On those stores, `extend` also
 *   can't shorten the expiry on the server. The provider releases the lock at the shorter time, unless the host dies
 *   first.
 * - On ZooKeeper and Kubernetes, fencelock renews a job's lock instead of giving it a fixed expiry. On PostgreSQL or a
 *   file, fencelock renews the lock if `lockAtMostFor` exceeds 24 h. If the host dies or disconnects, the renewals
 *   stop, and the lock expires within 1 h. Another host might then run the job before `lockAtMostFor` has elapsed, so
 *   fencelock logs a warning.
 * - A ShedLock job reports `hold.duration` only if you pass a `ttl` to `FencelockLockProvider`.
 */
@OptIn(InternalFencelockApi::class)
public class FencelockLockProvider private constructor(
    private val prefix: String,
    private val ttl: Duration?,
    redis: Any,
) : ExtensibleLockProvider,
    AutoCloseable {
    /**
     * Makes a provider that locks `job-lock:default:<name>`.
     *
     * @param ttl How long a host may be cut off before another one runs its job: 50 ms to 1 h. Default: the job's
     * `lockAtMostFor`.
     */
    @JvmOverloads
    public constructor(client: Client, ttl: Duration? = null) : this(DEFAULT_PREFIX, ttl, client)

    /**
     * Makes a provider with the arguments and the keys of ShedLock's providers for Redis: `job-lock:default:<name>` by
     * default. Hosts with either provider exclude each other.
     *
     * @param redis Anything that [Fencelock.shared] accepts: a `RedisConnectionFactory`, a `JedisPool`, a [Client], …
     * @param ttl As in the other constructor.
     */
    @JvmOverloads
    public constructor(
        redis: Any,
        environment: String = "default",
        keyPrefix: String = "job-lock",
        ttl: Duration? = null,
    ) : this("$keyPrefix:$environment:", ttl, redis)

    init {
        require(ttl == null || ttl in MIN_TTL..MAX_RENEWED_TTL) { "the ttl is $ttl; give 50 ms to 1 h" }
    }

    private val client = Fencelock.shared(redis)
    private val keyCheck = KeyCheck(redis, client)

    private val isOnRedis = client.lock(prefix).canShortenExpiry()

    /** Releases jobs' locks after `lockAtMostFor`. It is never shut down, as jobs may outlast the provider's bean. */
    private val timer = ScheduledThreadPoolExecutor(1) { work ->
        Thread(work, "fencelock-shedlock").apply { isDaemon = true }
    }.apply {
        removeOnCancelPolicy = true
        setKeepAliveTime(1, SECONDS)
        allowCoreThreadTimeOut(true)
    }

    /** The jobs that have already caused the warning about a renewed lock. */
    private val warnedJobs = ConcurrentHashMap.newKeySet<String>()

    override fun lock(configuration: LockConfiguration): Optional<SimpleLock> = try {
        require(configuration.lockAtMostFor >= Duration.ofMillis(1)) {
            "the job ${configuration.name} has a lockAtMostFor below 1 ms, so it would run without a lock; " +
                "give more time than the job takes"
        }
        checkKeepsLockAtLeastFor(configuration)
        keyCheck.beforeAcquire(prefix + configuration.name)
        val current = startNow(configuration)
        Optional.ofNullable(if (ttl == null) acquireFixed(current) else acquire(current, ttl))
    } catch (_: InterruptedException) {
        // The service is being stopped, so another host runs the job.
        Thread.currentThread().interrupt()
        Optional.empty()
    } catch (failed: UnavailableException) {
        throw failed.withFullServerText(FULL_SERVER_TEXT)
    }

    /** Returns a configuration whose times count from now. Those of a stored one may have passed, or nearly so. */
    private fun startNow(configuration: LockConfiguration): LockConfiguration = with(configuration) {
        val createdAt = lockAtMostUntil - lockAtMostFor
        LockConfiguration(maxOf(ClockProvider.now(), createdAt), name, lockAtMostFor, lockAtLeastFor)
    }

    /** Refuses a `lockAtLeastFor` whose guard would end when this host stops, so that another host repeats the job. */
    private fun checkKeepsLockAtLeastFor(configuration: LockConfiguration) {
        if (configuration.lockAtLeastFor.isZero) return
        client.lock(prefix + configuration.name)
            .checkCanExpire("remove the job's lockAtLeastFor, or give the provider a client of Redis or PostgreSQL")
    }

    private fun acquireFixed(configuration: LockConfiguration): JobLock? {
        val name = configuration.name
        if (client.lock(name).canExpire()) {
            try {
                return acquire(configuration, ttl = null)
            } catch (_: UnsupportedException) {
                // Fall back to a renewed lock below. That throws again if the server can't keep lockAtLeastFor either.
            }
        }
        if (warnedJobs.size < MAX_WARNED_JOBS && warnedJobs.add(name)) {
            val line = "the server can't keep the lock of the job $name for its lockAtMostFor, so another host may " +
                "run the job earlier if this one is cut off; give the provider a ttl to accept that, or use Redis"
            log.log(System.Logger.Level.WARNING, line)
        }
        return acquire(configuration, MAX_RENEWED_TTL)
    }

    /** Acquires a job's lock; null if this host may not run the job. Without a `ttl`, it has a fixed expiry. */
    private fun acquire(configuration: LockConfiguration, ttl: Duration?): JobLock? {
        val name = configuration.name
        val renewedTtl = minOf(ttl ?: MAX_RENEWED_TTL, maxOf(MIN_TTL, configuration.lockAtMostFor))
        val keyName = prefix + name
        val lock = client.lock(keyName).group(groupOf(name)).forDropIn().run {
            if (ttl == null) expireAfter(longestHold(configuration)) else ttl(renewedTtl)
        }
        var lease: Lease? = null
        var registration: AutoCloseable? = null
        var held: JobLock? = null
        try {
            lease = lock.tryAcquireBlocking().orElse(null) ?: return null
            if (ttl == null && client.isClosable()) {
                registration = client.registerJob {
                    client.lock("$keyName:running").group(AUX_GROUP).shared(true).ttl(renewedTtl).forDropIn()
                }
            }
            val usesGuard = ttl != null || !isOnRedis
            if (!passGuard(keyName, configuration, usesGuard)) return null
            val key = if (ttl == null) FixedKey(lease) else RenewedKey(lease)
            held = JobLock(configuration, JobRun(key, usesGuard, registration), configuration.lockAtLeastUntil)
            return held
        } catch (_: LockLostException) {
            // The lock has ended before the job could start.
            return null
        } finally {
            if (held == null) registration.use { loggingFailure { lease?.close() } }
        }
    }

    /** Returns whether no guard of an earlier run blocks the job, and sets this run's guard if it needs one. */
    private fun passGuard(key: String, configuration: LockConfiguration, usesGuard: Boolean): Boolean {
        // On Redis, a guard outlasts the job's lock only if that was renewed, and its host stopped within the job's
        // lockAtLeastFor. So a job without that time is spared the request.
        if (!usesGuard) return configuration.lockAtLeastFor.isZero || !isGuarded(key)
        val least = timeUntil(configuration.lockAtLeastUntil)
        return if (least > Duration.ZERO) acquireGuard(key, least) else !isGuarded(key)
    }

    private fun guardKeyOf(key: String) = "$key:lockAtLeastFor"

    private fun isGuarded(key: String) = client.inspectBlocking(guardKeyOf(key)).holders.isNotEmpty()

    /** Sets the guard lock that blocks the job for this time, even after a crash. Returns false if it is taken. */
    private fun acquireGuard(key: String, least: Duration): Boolean {
        if (least <= Duration.ZERO) return true
        val guard = client.lock(guardKeyOf(key)).group(AUX_GROUP).forDropIn().expireAfter(least)
        return guard.tryAcquireBlocking().map(Lease::abandon).isPresent
    }

    /** Returns the job's name, truncated at a character boundary to the longest valid group. */
    private fun groupOf(name: String): String {
        val characters = CharBuffer.wrap(name)
        Charsets.UTF_8.newEncoder().encode(characters, ByteBuffer.allocate(MAX_GROUP_BYTES), true)
        return name.take(characters.position())
    }

    /**
     * Returns the duration from now until `time`, by ShedLock's clock, which tests can set. That clock counts whole
     * milliseconds, so a finer `time` must not seem to be in the future.
     */
    private fun timeUntil(time: Instant): Duration = Duration.between(ClockProvider.now(), time.truncatedTo(MILLIS))

    /** Returns how long a job may hold its lock from now. A slow connection must not use up that time. */
    private fun longestHold(configuration: LockConfiguration): Duration =
        maxOf(configuration.lockAtMostFor, timeUntil(configuration.lockAtMostUntil))

    /** Does nothing. Running jobs can still extend and unlock, and the server keeps `lockAtLeastFor`. */
    override fun close() {}

    private fun loggingFailure(end: () -> Unit) {
        try {
            end()
        } catch (lost: LockLostException) {
            log.log(System.Logger.Level.WARNING, "a job lost its lock, and may have run on two hosts: ${lost.message}")
        } catch (failed: FencelockException) {
            log.log(System.Logger.Level.WARNING, "the lock of a job did not end as planned: ${failed.message}")
        }
    }

    /** The lock of one run of a job, through all its extensions. A graceful close waits for `registration`. */
    private inner class JobRun(val key: JobKey, val usesGuard: Boolean, private val registration: AutoCloseable?) {
        /** Releases the job's lock by [endKey]. A caller also waits for another thread that is releasing it. */
        @Synchronized
        fun end(endKey: (JobKey) -> Unit = JobKey::release) {
            loggingFailure { endKey(key) }
            registration?.close()
        }
    }

    /** ShedLock's handle for a running job. `guardedUntil` is when its guard lock expires, if it has one. */
    private inner class JobLock(
        configuration: LockConfiguration,
        private val run: JobRun,
        private val guardedUntil: Instant,
    ) : AbstractSimpleLock(configuration) {
        private val expiryTimer = timer.schedule({ run.end() }, longestHold(configuration).toMillis(), MILLISECONDS)

        /** Whether `lockAtMostFor` has passed. `cancel` can't show that: it also succeeds during the task. */
        private val hasExpired: Boolean get() = expiryTimer.getDelay(NANOSECONDS) <= 0

        override fun doUnlock() {
            expiryTimer.cancel(false)
            run.end(::end)
        }

        private fun end(key: JobKey) {
            val earliest = lockConfiguration.lockAtLeastUntil
            val least = timeUntil(earliest)
            if (least <= Duration.ZERO) return key.release()
            try {
                when {
                    isOnRedis -> key.expireAfter(least)

                    // Other servers can't shorten a lock. There all hosts check the guard, which is enough.
                    guardedUntil >= earliest -> key.release()

                    else -> key.keepAtLeast(least)
                }
            } catch (failed: FencelockException) {
                // The request failed, so stop the renewal. Otherwise the lock would stay taken forever.
                key.abandon()
                throw failed
            }
        }

        override fun doExtend(newConfiguration: LockConfiguration): Optional<SimpleLock> {
            checkKeepsLockAtLeastFor(newConfiguration)
            if (!hasExpired && run.key.extend(longestHold(newConfiguration))) {
                val guarded = if (run.usesGuard) moveGuard(newConfiguration.lockAtLeastUntil) else guardedUntil
                expiryTimer.cancel(false)
                if (!hasExpired) return Optional.of(JobLock(newConfiguration, run, guarded))
            }
            if (hasExpired) run.end()
            return Optional.empty()
        }

        /** Moves the expiry of the guard lock to `until`, and returns the expiry that it actually has. */
        private fun moveGuard(until: Instant): Instant = try {
            val isSet = timeUntil(guardedUntil) > Duration.ZERO
            val key = run.key.name
            // Try to take the new guard lock first. If the server does not support this expiry, that throws while
            // the old guard lock is still in place.
            val least = timeUntil(until)
            val isDone = if (least > Duration.ZERO) acquireGuard(key, least) else !isSet
            if (!isDone) {
                client.forceReleaseBlocking(guardKeyOf(key))
                acquireGuard(key, timeUntil(until))
            }
            until
        } catch (_: ClosedException) {
            // A closing client acquires no new guard lock. The job's own lock then enforces lockAtLeastFor.
            minOf(guardedUntil, until)
        }
    }
}
