package io.github.fencelock

import io.github.fencelock.generated.HolderDetails
import kotlinx.coroutines.runBlocking
import java.lang.ref.Cleaner
import java.time.Duration
import java.util.Optional
import io.github.fencelock.generated.close as closeClient
import io.github.fencelock.generated.connect as connectClient
import io.github.fencelock.generated.forceRelease as forceReleaseLock
import io.github.fencelock.generated.inspect as inspectLock
import kotlin.time.Duration as KotlinDuration

/** Frees native memory of objects that the garbage collector has found. */
internal val cleaner: Cleaner = Cleaner.create()

/** The entry point, which connects to a server. */
public object Fencelock {
    /**
     * Connects to a server, such as `redis://localhost:6379/0`. Without a URL, it uses the environment variable
     * `FENCELOCK_URL`. In Kotlin this function suspends, and `connectBlocking` blocks.
     *
     * @throws InvalidArgumentException if the URL can't be used
     * @throws UnavailableException if the server can't be reached
     * @throws DeniedException if the server refuses the password
     */
    @JvmSynthetic
    public suspend fun connect(url: String? = null, options: ClientOptions = ClientOptions()): Client =
        Client(open(url, options), namesZooKeeper(url))

    /** Connects as [connect], and blocks the thread: 5 s at most by default. An interrupt ends the call. */
    @JvmStatic
    @JvmOverloads
    @JvmName("connect")
    @Throws(InterruptedException::class)
    public fun connectBlocking(url: String? = null, options: ClientOptions = ClientOptions()): Client =
        runBlocking { connect(url, options) }

    /**
     * Connects to the server of another library's client, by connections of its own. It takes over the address, the
     * login, TLS, Sentinels, the nodes of a cluster, the database and a prefix of keys. The options win.
     *
     * - Lettuce: `RedisURI`, `RedisClient`, `RedisClusterClient`
     * - Jedis: a pool, or a `UnifiedJedis` such as `RedisClient`, `JedisPooled` or `JedisCluster`
     * - Redisson: `RedissonClient`, `Config`
     * - Spring Data: `RedisConnectionFactory`, `StringRedisTemplate`
     *
     * @throws InvalidArgumentException for another object, or for a setting that can't be read, such as a callback for
     * the password. The other errors are those of a URL
     */
    @JvmSynthetic
    public suspend fun connect(redis: Any?, options: ClientOptions = ClientOptions()): Client =
        endpointOf(redis, options).let { connect(it.url, it.loadOptions()) }

    /** Connects to the server of another library's client as [connect], and blocks the thread. */
    @JvmStatic
    @JvmOverloads
    @JvmName("connect")
    @Throws(InterruptedException::class)
    public fun connectBlocking(redis: Any?, options: ClientOptions = ClientOptions()): Client =
        runBlocking { connect(redis, options) }

    /**
     * Returns the process's one client for the server of another library's client, or for a URL. Call it as often as
     * you like. The client connects at its first use, and lasts as long as the process: closing it does nothing. A
     * [Client] is returned as it is.
     *
     * @throws InvalidArgumentException as [connect]
     */
    @JvmStatic
    @JvmOverloads
    public fun shared(redis: Any?, options: ClientOptions = ClientOptions()): Client = sharedClient(redis, options)
}

/** Connects, and returns the client's handle. */
internal suspend fun open(url: String?, options: ClientOptions): Long {
    checkPlatform()
    startLog
    return calling { connectClient(url, options.settings) }
}

internal fun namesZooKeeper(url: String?): Boolean =
    (url ?: System.getenv("FENCELOCK_URL")).orEmpty().substringBefore(":").contains("zookeeper", ignoreCase = true)

/**
 * The connection to one server, or to a group of them, and the source of locks. Make one for the whole program, which
 * all threads can use, and close it at the end.
 */
public open class Client internal constructor(internal val handle: Long, internal val isOnZooKeeper: Boolean = false) :
    AutoCloseable {
    internal val events = Events(handle)
    internal val holds = Holds()

    init {
        events.start()
        val freed = handle
        cleaner.register(this) { Native.fencelock_client_free(freed) }
    }

    /** Describes a lock. Nothing is sent until the lock is acquired. */
    public open fun lock(name: String): Lock = Lock(this, name)

    /** Describes a lock with options, which the functions of [Lock] explain. */
    @JvmSynthetic
    public fun lock(
        name: String,
        ttl: KotlinDuration? = null,
        renew: Boolean = true,
        maxHold: KotlinDuration? = null,
        minReplicas: Int = 0,
        shared: Boolean = false,
        slots: Int? = null,
        linger: KotlinDuration? = null,
        label: String = "",
        group: String? = null,
    ): Lock {
        var lock = Lock(this, name).renew(renew).minReplicas(minReplicas).shared(shared).label(label)
        slots?.let { lock = lock.slots(it) }
        ttl?.let { lock = lock.ttl(it) }
        maxHold?.let { lock = lock.maxHold(it) }
        linger?.let { lock = lock.linger(it) }
        group?.let { lock = lock.group(it) }
        return lock
    }

    @JvmSynthetic
    @Deprecated("Programs that were compiled without the option group call this one.", level = DeprecationLevel.HIDDEN)
    public fun lock(
        name: String,
        ttl: KotlinDuration? = null,
        renew: Boolean = true,
        maxHold: KotlinDuration? = null,
        minReplicas: Int = 0,
        shared: Boolean = false,
        slots: Int? = null,
        linger: KotlinDuration? = null,
        label: String = "",
    ): Lock = lock(name, ttl, renew, maxHold, minReplicas, shared, slots, linger, label, group = null)

    /**
     * Describes 1 to 100 different locks that are held together: all of them, or none. They may belong to other
     * clients. Callers can't deadlock, in whatever order they name the locks.
     */
    public fun lockAll(vararg locks: Lock): Locks = Locks(locks.toList())

    /** Describes several locks that are held together: all of them, or none. */
    public fun lockAll(locks: List<Lock>): Locks = Locks(locks)

    /** Describes an election. One candidate at a time leads: the holder of this lock. */
    public fun election(name: String): Election = Election(this, lock(name))

    /**
     * Describes a job that runs on one host of many, once for each tick. A tick is a text that is the same on all
     * hosts, such as the planned time of the run. All hosts may call [Once.run], at any time.
     */
    public fun once(job: String, tick: String): Once = Once(lock(job), tick)

    /** Shows the holders of a lock and the number of waiters. The lock stays as it is. */
    @JvmSynthetic
    public suspend fun inspect(name: String): Inspection {
        val seen = calling { inspectLock(handle, name) }
        return Inspection(seen.holders.map(::Holder), seen.waiters)
    }

    /** Inspects as [inspect], and blocks the thread. */
    @JvmName("inspect")
    @Throws(InterruptedException::class)
    public fun inspectBlocking(name: String): Inspection = runBlocking { inspect(name) }

    /**
     * Takes a lock away from its holder, and hands it to the first waiter. Returns whether the lock was held. The
     * holder loses its lease at once, but its work goes on. Only a check of the fencing token rejects its late writes.
     */
    @JvmSynthetic
    public suspend fun forceRelease(name: String): Boolean = calling { forceReleaseLock(handle, name) }

    /** Does the same as [forceRelease], and blocks the thread. */
    @JvmName("forceRelease")
    @Throws(InterruptedException::class)
    public fun forceReleaseBlocking(name: String): Boolean = runBlocking { forceRelease(name) }

    /**
     * Ends every wait with [ClosedException], releases every lease and closes the connections. It blocks for 1 s at
     * most, also if the thread is interrupted. A second call does nothing.
     */
    override fun close(): Unit = close(Duration.ZERO)

    /**
     * Closes the client, and lets running work finish first. During the grace, no new lock is acquired, and leases are
     * renewed until their holders release them. The remaining leases are then released.
     */
    public open fun close(grace: Duration) {
        uninterruptibly { calling { closeClient(handle, grace.toMillis()) } }
    }
}

/** The holders and waiters of a lock. */
public class Inspection internal constructor(
    /** The holders; empty if the lock was free. */
    public val holders: List<Holder>,
    /** The number of waiters in the queue. */
    public val waiters: Long,
)

/** A client that holds a lock. */
public class Holder internal constructor(private val seen: HolderDetails) {
    /** An ID that differs between leases. It is no secret. */
    public val id: String get() = seen.id

    /** The label that the holder set. */
    public val label: String get() = seen.label

    /** The fencing token; empty for a client of another library. */
    public val fence: Optional<Long> get() = Optional.ofNullable(seen.fence)

    /** The lease's TTL; empty for a client of another library. */
    public val ttl: Optional<Duration> get() = Optional.ofNullable(seen.ttl).map(Duration::ofMillis)

    /** How long the lease lasts without renewal; empty if it has no end. */
    public val remaining: Optional<Duration> get() = Optional.ofNullable(seen.remaining).map(Duration::ofMillis)

    /** The holder's slot; 0 for a lock without slots. */
    public val slot: Int get() = seen.slot

    /** Whether the holder is a client of another library. */
    public val isForeign: Boolean get() = seen.foreign
}
