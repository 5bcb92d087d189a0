package io.github.fencelock.shedlock

import io.github.fencelock.BackendException
import io.github.fencelock.Client
import io.github.fencelock.ClosedException
import io.github.fencelock.DeniedException
import io.github.fencelock.Fencelock
import io.github.fencelock.FencelockException
import io.github.fencelock.InternalFencelockApi
import io.github.fencelock.Lease
import io.github.fencelock.LockLostException
import io.github.fencelock.NotHeldException
import io.github.fencelock.UnsupportedException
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
import java.util.concurrent.ScheduledThreadPoolExecutor
import java.util.concurrent.TimeUnit.MILLISECONDS
import java.util.concurrent.TimeUnit.NANOSECONDS
import java.util.concurrent.TimeUnit.SECONDS

/** The longest time that a dead host blocks a job, however long `lockAtMostFor` is. */
private val USUAL_TTL: Duration = Duration.ofMinutes(1)

/** The shortest TTL that fencelock accepts. */
private val SHORTEST_TTL: Duration = Duration.ofMillis(50)

/** The longest TTL of a lease that is renewed. */
private val LONGEST_RENEWED_TTL: Duration = Duration.ofHours(1)

/** The longest group that fencelock accepts, in bytes. */
private const val LONGEST_GROUP = 64

/** The start of each key by default, as with ShedLock's providers for Redis. */
private const val USUAL_PREFIX = "job-lock:default:"

/** The group in which all but the job's own lock are measured. */
private const val SIDE_GROUP = "lockAtLeastFor"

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
 * Two locks keep `lockAtLeastFor`: the job's own lock, `job-lock:default:<name>`, which ShedLock's provider for Redis
 * checks, and a guard, `job-lock:default:<name>:lockAtLeastFor`, which also outlasts a crash. More than 24 h needs
 * Redis. Elsewhere [lock] throws an [UnsupportedException] before the job runs.
 *
 * With the default prefix and environment, the provider also takes both locks under the job's bare name. Earlier
 * versions used these keys if they were given only a [Client].
 *
 * A job's lock is measured in a group with the job's name, and all further locks in the group `lockAtLeastFor`.
 */
@OptIn(InternalFencelockApi::class)
public class FencelockLockProvider private constructor(
    private val prefix: String,
    private val ttl: Duration,
    private val client: Client,
) : ExtensibleLockProvider,
    AutoCloseable {
    /**
     * Makes a provider with the default keys.
     *
     * @param ttl How long a host may be cut off before another one runs its job: 50 ms to 1 h. Default 1 min.
     */
    @JvmOverloads
    public constructor(client: Client, ttl: Duration = USUAL_TTL) : this(USUAL_PREFIX, ttl, client)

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

    /** Ends jobs' leases at `lockAtMostUntil`. It is never shut down, as jobs may outlast the provider's bean. */
    private val timer = ScheduledThreadPoolExecutor(1) { work ->
        Thread(work, "fencelock-shedlock").apply { isDaemon = true }
    }.apply {
        removeOnCancelPolicy = true
        setKeepAliveTime(1, SECONDS)
        allowCoreThreadTimeOut(true)
    }

    private val log = System.getLogger("io.github.fencelock")

    override fun lock(configuration: LockConfiguration): Optional<SimpleLock> {
        val leases = ArrayList<Lease>(2)
        var held: Held? = null
        try {
            if (take(configuration, leases)) held = Held(configuration, leases, configuration.lockAtLeastUntil)
        } catch (_: InterruptedException) {
            // The service is being stopped, so another host runs the job.
            Thread.currentThread().interrupt()
        } finally {
            if (held == null) release(leases)
        }
        return Optional.ofNullable(held)
    }

    /** Adds the job's locks to `leases`, and sets their guards. Returns whether this host may run the job. */
    private fun take(configuration: LockConfiguration, leases: MutableList<Lease>): Boolean {
        val name = configuration.name
        val ttl = minOf(ttl, maxOf(SHORTEST_TTL, configuration.lockAtMostFor))
        leases += client.lock(prefix + name).group(groupOf(name)).ttl(ttl).tryAcquireBlocking().orElse(null)
            ?: return false
        if (prefix == USUAL_PREFIX && !takeBareName(name, ttl, leases)) return false
        // No guard is set before all are known to be free: it would delay a job that did not run.
        return leases.none(::isGuarded) && leases.all { guard(it, configuration.lockAtLeastUntil) }
    }

    /**
     * Excludes hosts of earlier versions, and returns false if one has the job. The service may use this key for data
     * of its own, or have no right to it. No such host can lock it then, so the job runs without it.
     */
    private fun takeBareName(name: String, ttl: Duration, leases: MutableList<Lease>): Boolean = try {
        val lease = client.lock(name).group(SIDE_GROUP).ttl(ttl).tryAcquireBlocking().orElse(null)
        lease?.let(leases::add) ?: client.inspectBlocking(name).holders.any { it.isForeign && it.remaining.isEmpty }
    } catch (_: BackendException) {
        true
    } catch (_: DeniedException) {
        true
    }

    private fun guardOf(lease: Lease) = "${lease.name}:lockAtLeastFor"

    private fun isGuarded(lease: Lease) = client.inspectBlocking(guardOf(lease)).holders.isNotEmpty()

    /** Keeps all hosts from the job until this time, even after a crash. Returns false if the guard is taken. */
    private fun guard(lease: Lease, until: Instant): Boolean {
        val least = untilNow(until)
        if (least <= Duration.ZERO) return true
        val guard = client.lock(guardOf(lease)).group(SIDE_GROUP).expireAfter(least)
        return guard.tryAcquireBlocking().map(Lease::abandon).isPresent
    }

    /** Returns the whole characters of a job's name that fit into a group. */
    private fun groupOf(name: String): String {
        val characters = CharBuffer.wrap(name)
        Charsets.UTF_8.newEncoder().encode(characters, ByteBuffer.allocate(LONGEST_GROUP), true)
        return name.take(characters.position())
    }

    /** The time from now, by ShedLock's clock, which tests can set. */
    private fun untilNow(time: Instant): Duration = Duration.between(ClockProvider.now(), time)

    /** Does nothing. Running jobs can still extend and unlock, and the server keeps `lockAtLeastFor`. */
    override fun close() {}

    /** Returns when the leases are released, also if another thread has begun to release them. */
    private fun release(leases: List<Lease>) = synchronized(leases) {
        leases.asReversed().forEach { logging(it::close) }
    }

    private fun logging(end: () -> Unit) {
        try {
            end()
        } catch (lost: LockLostException) {
            log.log(System.Logger.Level.WARNING, "a job lost its lock, and may have run on two hosts: ${lost.message}")
        } catch (failed: FencelockException) {
            log.log(System.Logger.Level.WARNING, "the lock of a job did not end as planned: ${failed.message}")
        }
    }

    /** A running job. Its guards end at `guardedUntil`. */
    private inner class Held(
        configuration: LockConfiguration,
        private val leases: List<Lease>,
        private val guardedUntil: Instant,
    ) : AbstractSimpleLock(configuration) {
        private val latest =
            timer.schedule({ release(leases) }, untilNow(configuration.lockAtMostUntil).toMillis(), MILLISECONDS)

        /** Whether the timer is due. `cancel` can't tell: it also succeeds while the task runs. */
        private val isOver: Boolean get() = latest.getDelay(NANOSECONDS) <= 0

        override fun doUnlock() {
            latest.cancel(false)
            leases.asReversed().forEach { logging { end(it) } }
        }

        private fun end(lease: Lease) {
            val earliest = lockConfiguration.lockAtLeastUntil
            val least = untilNow(earliest)
            if (least <= Duration.ZERO) return lease.close()
            try {
                lease.expireAfter(least)
            } catch (_: UnsupportedException) {
                // This is not Redis, so every host checks the guard.
                if (guardedUntil >= earliest) lease.close() else lease.abandon(least)
            } catch (failed: FencelockException) {
                // A lease that is left alone would be renewed without end.
                lease.abandon()
                throw failed
            }
        }

        override fun doExtend(newConfiguration: LockConfiguration): Optional<SimpleLock> {
            if (!isOver && renew()) {
                val guarded = moveGuards(newConfiguration.lockAtLeastUntil)
                latest.cancel(false)
                if (!isOver) return Optional.of(Held(newConfiguration, leases, guarded))
            }
            if (isOver) release(leases)
            return Optional.empty()
        }

        /** Returns whether the server still has all leases. */
        private fun renew(): Boolean = try {
            leases.forEach(Lease::renew)
            true
        } catch (_: LockLostException) {
            false
        } catch (_: NotHeldException) {
            false
        }

        /** Returns when the guards end now. */
        private fun moveGuards(until: Instant): Instant = try {
            val isSet = untilNow(guardedUntil) > Duration.ZERO
            for (lease in leases) {
                // The first attempt refuses a time that the server can't keep, while the old guard still stands.
                val isDone = if (untilNow(until) > Duration.ZERO) guard(lease, until) else !isSet
                if (isDone) continue
                client.forceReleaseBlocking(guardOf(lease))
                guard(lease, until)
            }
            until
        } catch (_: ClosedException) {
            // A closing client renews its leases, but takes no lock. The job's own locks keep the time then.
            minOf(guardedUntil, until)
        }
    }
}
