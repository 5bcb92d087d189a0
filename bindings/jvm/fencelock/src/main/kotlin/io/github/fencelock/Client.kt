package io.github.fencelock

import io.github.fencelock.clients.senderOf
import io.github.fencelock.generated.HolderDetails
import io.github.fencelock.generated.Inspected
import io.github.fencelock.generated.detachedName
import io.github.fencelock.generated.hasLeases
import io.github.fencelock.generated.listLocks
import kotlinx.coroutines.runBlocking
import java.lang.ref.Cleaner
import java.time.Duration
import java.util.Optional
import java.util.function.UnaryOperator
import kotlin.time.toJavaDuration
import io.github.fencelock.generated.close as closeClient
import io.github.fencelock.generated.connect as connectClient
import io.github.fencelock.generated.defaultTtl as defaultTtlOf
import io.github.fencelock.generated.forceRelease as forceReleaseLock
import io.github.fencelock.generated.inspect as inspectLock
import kotlin.time.Duration as KotlinDuration

/** Frees the native handles of objects that were garbage-collected. */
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
        Client(openClient(url, options), ExpirySupport.of(url))

    /** Connects as [connect], and blocks the thread: 5 s at most by default. An interrupt ends the call. */
    @JvmStatic
    @JvmOverloads
    @JvmName("connect")
    @Throws(InterruptedException::class)
    public fun connectBlocking(url: String? = null, options: ClientOptions = ClientOptions()): Client =
        runBlocking { connect(url, options) }

    /**
     * Connects to the same server as another library's client, with separate connections. It copies the address, the
     * login or its provider, TLS, Sentinels, the nodes of a cluster, the database and the key prefix. [options]
     * override these.
     *
     * - Lettuce: `RedisURI`, `RedisClient`, `RedisClusterClient`
     * - Jedis: a pool, or a `UnifiedJedis` such as `RedisClient`, `JedisPooled` or `JedisCluster`
     * - Redisson: `RedissonClient`, `Config`
     * - Spring Data: `RedisConnectionFactory`, `StringRedisTemplate`
     *
     * Some clients need care:
     * - If your program changes the login of Jedis's `DefaultRedisCredentialsProvider` at run time, pass the drop-ins a
     *   client from `Fencelock.connect`, which picks up such changes. `Fencelock.shared` and the drop-ins' own clients
     *   read that provider only once.
     * - You can pass a Redis client that uses tracing. You can also pass a Spring AOP proxy, if its target is always
     *   the same Redis client. fencelock opens its own connections, which bypass the tracing and the AOP proxy. If your
     *   client has any other wrapper, pass the unwrapped client.
     * - fencelock can't read certificates from a prebuilt TLS context, or from a keystore that you gave Lettuce as a
     *   `File`. Instead, set fencelock's `tlsCa` and `tlsCert` options, or pass a `KeyStore` as `tlsTrustStore` and
     *   `tlsKeyStore`.
     * - With a Redisson client, fencelock takes the Sentinels' password only from `setSentinelPassword`.
     *
     * @throws InvalidArgumentException for any other object, or for a setting that can't be read, such as a mapper
     * of addresses. The other errors are those of connecting by URL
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
     * Returns the process-wide client for a URL, or for the server of another library's client. Equal arguments give
     * the same client. It connects at its first use, and lasts as long as the process: closing it does nothing. A
     * [Client] argument is returned unchanged.
     *
     * @throws InvalidArgumentException as [connect]
     */
    @JvmStatic
    @JvmOverloads
    public fun shared(redis: Any?, options: ClientOptions = ClientOptions()): Client = sharedClient(redis, options)

    /**
     * Returns an object that sends commands by your Redis client, which Redis runs only while this lease holds.
     *
     * - Jedis: a pool, a `Jedis`, or a `UnifiedJedis` such as `RedisClient`, `JedisPooled` or `JedisCluster`
     * - Lettuce: `StatefulRedisConnection`, `StatefulRedisClusterConnection`
     * - Redisson: `RedissonClient`
     * - Spring Data: `RedisConnectionFactory`, `StringRedisTemplate`
     *
     * @throws InvalidArgumentException for any other object, such as a pipeline, and for a client that changes keys
     */
    @JvmStatic
    public fun fenced(redis: Any?, lease: Lease): Fenced =
        Fenced(senderOf(redis), lease::handle, lease.name, lease.fence)

    /**
     * As the other `fenced`, for commands that Redis runs only while all of these leases are held. [Fenced.run] throws
     * an [UnsupportedException] for more than 500 locks, for locks in several slots or on several servers, and with a
     * mark.
     */
    @JvmStatic
    public fun fenced(redis: Any?, leases: Leases): Fenced =
        Fenced(senderOf(redis), leases::handle, leases[0].name, leases[0].fence)

    /** As the other `fenced`, for a process that was only told the lock's name, with its prefix, and the token. */
    @JvmStatic
    public fun fenced(redis: Any?, name: String, fence: Long): Fenced {
        loadLibrary
        return Fenced(senderOf(redis), null, name, fence)
    }
}

/** The default of the argument `minReplicas`, which leaves the URL's number in force. */
private const val REPLICAS_OF_URL = Int.MIN_VALUE

/** Connects, and returns the client's handle. */
internal suspend fun openClient(url: String?, options: ClientOptions): Long {
    checkPlatform()
    startLog
    val base = options.credentialsFunction?.let(CredentialsFunctions::newOptions)
    try {
        return awaitUniffi { connectClient(url, options.settings.copy(baseOptions = base)) }
    } finally {
        if (base != null) Native.fencelock_client_options_free(base)
    }
}

/**
 * A connection to a lock server, or to a group of servers. [Fencelock.connect] creates it.
 *
 * [lock] returns a [Lock], and acquiring that gives a [Lease]. The client renews its leases in the background, and
 * reconnects by itself.
 *
 * ```java
 * // A memory: store needs no server. In production, use a URL such as redis://localhost:6379/0.
 * try (Client client = Fencelock.connect("memory:");
 *     Lease lease = client.lock("invoice-17").acquire(Duration.ofSeconds(5))) {
 *   System.out.println("writing with fencing token " + lease.getFence());
 * }
 * ```
 *
 * A client is thread-safe. Create one for the whole program, and [close] it at the end, which releases its leases.
 * Failed calls throw an unchecked [FencelockException].
 */
public open class Client internal constructor(internal val handle: Long, internal val expiries: ExpirySupport) :
    AutoCloseable {
    internal val events = Events(handle)
    internal val holds = Holds()
    internal val runningJobs = RunningJobs()
    internal val defaultTtl: Duration = Duration.ofMillis(callUniffi { defaultTtlOf(handle) })

    init {
        events.start()
        val freed = handle
        cleaner.register(this) { Native.fencelock_client_free(freed) }
    }

    /**
     * Returns the lock with this name and the default options. Nothing is sent until the lock is acquired.
     *
     * @param name 1 to 512 bytes of UTF-8, including the client's prefix
     */
    public open fun lock(name: String): Lock = Lock(this, name)

    /** Returns the lock with this name and these options. The functions of [Lock] explain each option. */
    @JvmSynthetic
    public fun lock(
        name: String,
        ttl: KotlinDuration? = null,
        renew: Boolean = true,
        maxHold: KotlinDuration? = null,
        minReplicas: Int = REPLICAS_OF_URL,
        shared: Boolean = false,
        slots: Int? = null,
        linger: KotlinDuration? = null,
        label: String = "",
        group: String? = null,
        outlastOutage: Boolean = false,
        untilCommit: Boolean = true,
    ): Lock {
        var lock = Lock(this, name).renew(renew).shared(shared).label(label).outlastOutage(outlastOutage)
        if (!untilCommit) lock = lock.untilCommit(false)
        if (minReplicas != REPLICAS_OF_URL) lock = lock.minReplicas(minReplicas)
        slots?.let { lock = lock.slots(it) }
        ttl?.let { lock = lock.ttl(it) }
        maxHold?.let { lock = lock.maxHold(it) }
        linger?.let { lock = lock.linger(it) }
        group?.let { lock = lock.group(it) }
        return lock
    }

    /**
     * Combines 1 to 10,000 different locks, which are then acquired together: all of them, or none. They may belong to
     * other clients. Callers can't deadlock, in whatever order they name the locks.
     */
    public fun lockAll(vararg locks: Lock): Locks = Locks(locks.asList())

    /** Combines a list of locks, as the other `lockAll` does. Later changes of the list have no effect. */
    public fun lockAll(locks: List<Lock>): Locks = Locks(locks)

    /** Combines the locks with these names and the default options. */
    public fun lockAll(vararg names: String): Locks = Locks(names.map { lock(it) })

    /**
     * Combines names, which get the default options, or locks. Duplicates are refused, so pass a `Set` if names may
     * repeat.
     *
     * @throws InvalidArgumentException for an element that is neither a `String` nor a [Lock]
     */
    public fun lockAll(names: Collection<*>): Locks = Locks(names.map(::toLock))

    /** Always throws an [InvalidArgumentException]. Without this overload, a call without locks would be ambiguous. */
    public fun lockAll(): Locks = Locks(emptyList())

    private fun toLock(item: Any?): Lock = when (item) {
        is Lock -> item
        is String -> lock(item)
        else -> throw InvalidArgumentException("lockAll was given a ${item?.javaClass?.name}; give strings or locks")
    }

    /** Takes over a lease as [adoptBlocking]. A cancelled call releases the lock if it has already got it. */
    @JvmSynthetic
    public suspend fun adopt(text: String, options: (Lock) -> Lock = { it }): Lease = adopting(text, options).acquire()

    /**
     * Takes over the lease that `Lease.detach` has turned into this text, in one attempt. No waiter gets the lock in
     * between. The new lease has a greater fencing token, and a text works only once.
     *
     * @param options Sets the options of the new lease, as in `lock -> lock.ttl(ttl)`. Default: those of a new lock.
     * @throws LockLostException if the lease has ended, or was adopted before
     * @throws InvalidArgumentException for a damaged text, or one from a client with another prefix
     * @throws UnsupportedException on ZooKeeper, and with `shared`, `slots` or `linger`
     * @throws UnavailableException if the server can't be reached. Call again with the same text
     */
    @JvmOverloads
    @JvmName("adopt")
    @Throws(InterruptedException::class)
    public fun adoptBlocking(text: String, options: UnaryOperator<Lock> = UnaryOperator.identity()): Lease =
        adopting(text, options::apply).acquireBlocking()

    private fun adopting(text: String, options: (Lock) -> Lock): Lock =
        options(Lock(this, callUniffi { detachedName(text) })).adopting(text)

    /** Returns an election, in which the holder of the lock with this name is the leader. Nothing is sent yet. */
    public fun election(name: String): Election = Election(this, lock(name).forCampaign())

    /**
     * Returns a job that runs on only one host for each tick. A tick is a string that is the same on all hosts, such as
     * the scheduled time of the run. All hosts may call [Once.run], at any time.
     */
    public fun once(job: String, tick: String): Once = Once(lock(job), tick)

    /**
     * Describes a job that runs on one host of many, once in each period: 1 s to 366 days, on Kubernetes 5 s or more.
     * It starts no timer: call [Every.run] on each host at the start and then once in each period, or at a fixed hour.
     */
    public fun every(job: String, period: Duration): Every = Every(lock(job), period)

    /** Describes a periodic job, with Kotlin's duration. */
    @JvmSynthetic
    public fun every(job: String, period: KotlinDuration): Every = every(job, period.toJavaDuration())

    /**
     * Returns the holders of a lock and the number of waiters, without changing the lock. Use it for diagnostics only,
     * as the result may be out of date when it arrives.
     */
    @JvmSynthetic
    public suspend fun inspect(name: String): Inspection = awaitUniffi { inspectLock(handle, name) }.toInspection()

    /** Inspects as [inspect], and blocks the thread. */
    @JvmName("inspect")
    @Throws(InterruptedException::class)
    public fun inspectBlocking(name: String): Inspection = runBlocking { inspect(name) }

    /**
     * Returns the locks that any client holds or waits for: the first [limit], by default 1,000, sorted by name.
     *
     * The [pattern] is compared with names without the client's prefix. `*` stands for any text, `?` for one character,
     * and nothing else is special.
     *
     * On Redis it scans all keys in small steps, whatever the pattern, and fails if the server refuses `SCAN`. It omits
     * locks that only other libraries use, and markers of finished jobs unless the pattern ends with `:done`.
     */
    @JvmSynthetic
    public suspend fun list(pattern: String = "*", limit: Int = 1000): List<Inspection> =
        awaitUniffi { listLocks(handle, pattern, limit.toLong()) }.map { it.toInspection() }

    /** Lists as [list], and blocks the thread. */
    @JvmName("list")
    @JvmOverloads
    @Throws(InterruptedException::class)
    public fun listBlocking(pattern: String = "*", limit: Int = 1000): List<Inspection> =
        runBlocking { list(pattern, limit) }

    /**
     * Takes a lock away from its holder, and hands it to the first waiter. Returns whether the lock was held. The
     * holder loses its lease at once, but its code keeps running. Only a check of the fencing token rejects the
     * holder's late writes.
     */
    @JvmSynthetic
    public suspend fun forceRelease(name: String): Boolean = awaitUniffi { forceReleaseLock(handle, name) }

    /** Does the same as [forceRelease], and blocks the thread. */
    @JvmName("forceRelease")
    @Throws(InterruptedException::class)
    public fun forceReleaseBlocking(name: String): Boolean = runBlocking { forceRelease(name) }

    /** False for a client of [Fencelock.shared], whose [close] does nothing. */
    @InternalFencelockApi
    @JvmSynthetic
    public fun isClosable(): Boolean = this !is SharedClient

    /**
     * Fails every waiting call with [ClosedException], releases every lease and closes the connections. It gives up
     * once the server has confirmed no release for about 1 s, and not at an interrupt. A second call does nothing.
     *
     * Inside a transaction of Spring, a client that has leases is closed at the end of that transaction.
     */
    override fun close(): Unit = close(Duration.ZERO)

    /**
     * Closes the client gracefully. For up to [grace], no new lock is acquired, and leases are renewed until their
     * holders release them. The remaining leases are then released.
     */
    public open fun close(grace: Duration) {
        val outermost = transactionsAround().lastOrNull()?.takeIf { callUniffi { hasLeases(handle) } }
        if (outermost == null) closeNow(grace) else outermost.kept.postpone { closeNow(grace) }
    }

    private fun closeNow(grace: Duration) {
        if (grace > Duration.ZERO) runningJobs.delayClose()
        uninterruptibly { callUniffi { closeClient(handle, grace.toMillis()) } }
    }
}

/** A snapshot of the holders and waiters of a lock. */
public class Inspection internal constructor(
    /** The holders; empty if the lock was free. */
    public val holders: List<Holder>,
    /** The number of waiters in the queue. */
    public val waiters: Long,
    /** The lock's name, without the client's prefix. */
    public val name: String,
)

private fun Inspected.toInspection() = Inspection(holders.map(::Holder), waiters, name)

/** A client that holds a lock. */
public class Holder internal constructor(private val details: HolderDetails) {
    /** Identifies the lease. Unlike the owner token, it is not a secret. */
    public val id: String get() = details.id

    /** The holder's label; by default its host and process. */
    public val label: String get() = details.label

    /** The fencing token; empty for a client of another library. */
    public val fence: Optional<Long> get() = Optional.ofNullable(details.fence)

    /** The lease's TTL; empty for a client of another library. */
    public val ttl: Optional<Duration> get() = Optional.ofNullable(details.ttl).map(Duration::ofMillis)

    /** How long the lease would last without another renewal; empty if it never expires. */
    public val remaining: Optional<Duration> get() = Optional.ofNullable(details.remaining).map(Duration::ofMillis)

    /** The holder's slot; 0 for a lock without slots. */
    public val slot: Int get() = details.slot

    /** Whether the holder is a client of another library. */
    public val isForeign: Boolean get() = details.foreign
}
