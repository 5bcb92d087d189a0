package io.github.fencelock.shedlock

import io.github.fencelock.Client
import io.github.fencelock.Fencelock
import io.github.fencelock.FencelockException
import io.github.fencelock.Lease
import net.javacrumbs.shedlock.core.AbstractSimpleLock
import net.javacrumbs.shedlock.core.ClockProvider
import net.javacrumbs.shedlock.core.ExtensibleLockProvider
import net.javacrumbs.shedlock.core.LockConfiguration
import net.javacrumbs.shedlock.core.SimpleLock
import java.nio.ByteBuffer
import java.nio.CharBuffer
import java.time.Duration
import java.time.Instant
import java.util.Optional
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.Executors
import java.util.concurrent.RejectedExecutionException
import java.util.concurrent.ScheduledFuture
import java.util.concurrent.TimeUnit.MILLISECONDS

/** The longest time that a dead host blocks a job, however long `lockAtMostFor` is. */
private val USUAL_TTL: Duration = Duration.ofMinutes(1)

/** The shortest and the longest TTL that fencelock accepts. */
private val SHORTEST_TTL: Duration = Duration.ofMillis(50)
private val LONGEST_TTL: Duration = Duration.ofHours(24)

/** The longest TTL of a lease that is renewed. */
private val LONGEST_RENEWED_TTL: Duration = Duration.ofHours(1)

/** The longest group that fencelock accepts, in bytes. */
private const val LONGEST_GROUP = 64

/**
 * Runs each of ShedLock's jobs on one host, with fencelock's locks:
 *
 * ```java
 * @Bean
 * LockProvider lockProvider(Client client) {
 *   return new FencelockLockProvider(client);
 * }
 * ```
 *
 * `lockAtMostFor` and `lockAtLeastFor` work as with every provider, with one difference. If a host dies, stands still
 * or is cut off from the server, another host may run the job after the `ttl`, and not only after `lockAtMostFor`.
 *
 * Two locks keep `lockAtLeastFor`, which is 24 h at most: `<name>:lockAtLeastFor`, which outlives the service, and the
 * job's own lock, which ShedLock's provider for Redis checks.
 *
 * A job's lock is measured in a group with the job's name, and all second locks in the group `lockAtLeastFor`.
 */
public class FencelockLockProvider private constructor(
    private val prefix: String,
    private val ttl: Duration,
    private val client: Client,
) : ExtensibleLockProvider,
    AutoCloseable {
    /**
     * Makes a provider whose locks have the jobs' names.
     *
     * @param ttl How long a host may be cut off before another one runs its job: 50 ms to 1 h. Default 1 min.
     */
    @JvmOverloads
    public constructor(client: Client, ttl: Duration = USUAL_TTL) : this("", ttl, client)

    /**
     * Makes a provider with the arguments and the keys of ShedLock's providers for Redis: `job-lock:default:<name>` by
     * default. Hosts with either provider exclude each other.
     *
     * @param redis What [Fencelock.shared] takes, such as a `RedisConnectionFactory`, a `JedisPool` or a [Client].
     * @param ttl As in the other constructor.
     */
    @JvmOverloads
    public constructor(
        redis: Any,
        environment: String = "default",
        keyPrefix: String = "job-lock",
        ttl: Duration = USUAL_TTL,
    ) : this("$keyPrefix:$environment:", ttl, Fencelock.shared(redis))

    init {
        require(ttl in SHORTEST_TTL..LONGEST_RENEWED_TTL) { "the ttl is $ttl; give 50 ms to 1 h" }
    }

    private val timer = Executors.newSingleThreadScheduledExecutor { work ->
        Thread(work, "fencelock-shedlock").apply { isDaemon = true }
    }

    /** The leases of finished jobs that wait for `lockAtLeastUntil`. */
    private val kept = ConcurrentHashMap.newKeySet<Lease>()

    private val log = System.getLogger("io.github.fencelock")

    override fun lock(configuration: LockConfiguration): Optional<SimpleLock> {
        val lease = try {
            take(configuration)
        } catch (_: InterruptedException) {
            // The service is being stopped, so another host runs the job.
            Thread.currentThread().interrupt()
            null
        }
        return Optional.ofNullable(lease).map { Held(configuration, it) }
    }

    private fun take(configuration: LockConfiguration): Lease? {
        val ttl = minOf(ttl, maxOf(SHORTEST_TTL, configuration.lockAtMostFor))
        val lock = client.lock(prefix + configuration.name).group(groupOf(configuration.name)).ttl(ttl)
        val lease = lock.tryAcquireBlocking().orElse(null) ?: return null
        val isFree = try {
            guard(configuration)
        } catch (failed: Throwable) {
            lease.close()
            throw failed
        }
        if (isFree) return lease
        lease.close()
        return null
    }

    /**
     * Keeps all hosts from the job until `lockAtLeastUntil`, even after a crash. Returns false if it is too early now.
     */
    private fun guard(configuration: LockConfiguration): Boolean {
        val least = minOf(LONGEST_TTL, untilNow(configuration.lockAtLeastUntil))
        val isToStay = least > SHORTEST_TTL
        // A short TTL would also limit the server's time to answer.
        val guard = client.lock(guardOf(configuration)).group("lockAtLeastFor").renew(false)
            .ttl(if (isToStay) least else USUAL_TTL)
        return guard.tryAcquireBlocking().map { if (isToStay) it.abandon() else it.close() }.isPresent
    }

    private fun guardOf(configuration: LockConfiguration) = "$prefix${configuration.name}:lockAtLeastFor"

    /** Returns the whole characters of a job's name that fit into a group. */
    private fun groupOf(name: String): String {
        val characters = CharBuffer.wrap(name)
        Charsets.UTF_8.newEncoder().encode(characters, ByteBuffer.allocate(LONGEST_GROUP), true)
        return name.take(characters.position())
    }

    /** The time from now, by ShedLock's clock, which tests can set. */
    private fun untilNow(time: Instant): Duration = Duration.between(ClockProvider.now(), time)

    /** Stops the timer. The locks of finished jobs stay taken for `lockAtLeastFor`, and at most for the `ttl` more. */
    override fun close() {
        timer.shutdownNow()
        kept.forEach(::leaveTaken)
    }

    private fun leaveTaken(lease: Lease) {
        if (kept.remove(lease)) logging { lease.abandon(SHORTEST_TTL) }
    }

    private fun keepUntil(time: Instant, lease: Lease) {
        kept += lease
        try {
            timer.schedule({ if (kept.remove(lease)) release(lease) }, untilNow(time).toMillis(), MILLISECONDS)
        } catch (_: RejectedExecutionException) {
            // The job has ended after the provider was closed.
            leaveTaken(lease)
        }
    }

    private fun release(lease: Lease) = logging { lease.close() }

    private fun logging(end: () -> Unit) {
        try {
            end()
        } catch (lost: FencelockException) {
            log.log(System.Logger.Level.WARNING, "a job lost its lock, and may have run on two hosts: ${lost.message}")
        }
    }

    private fun releaseAt(time: Instant, lease: Lease): ScheduledFuture<*> =
        timer.schedule({ release(lease) }, untilNow(time).toMillis(), MILLISECONDS)

    private inner class Held(configuration: LockConfiguration, private val lease: Lease) :
        AbstractSimpleLock(configuration) {
        private val latest = releaseAt(configuration.lockAtMostUntil, lease)

        override fun doUnlock() {
            latest.cancel(false)
            val earliest = lockConfiguration.lockAtLeastUntil
            val least = untilNow(earliest)
            when {
                least <= Duration.ZERO -> release(lease)

                // The lock can't stay taken for less time than the lease lasts.
                least <= lease.remaining -> keepUntil(earliest, lease)

                else -> logging { lease.abandon(least) }
            }
        }

        override fun doExtend(newConfiguration: LockConfiguration): Optional<SimpleLock> {
            if (!lease.isHeld || !latest.cancel(false)) return Optional.empty()
            if (newConfiguration.lockAtLeastUntil.isBefore(lockConfiguration.lockAtLeastUntil)) {
                client.forceReleaseBlocking(guardOf(lockConfiguration))
                guard(newConfiguration)
            }
            return Optional.of(Held(newConfiguration, lease))
        }
    }
}
