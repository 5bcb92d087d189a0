package io.github.fencelock.shedlock

import io.github.fencelock.ClosedException
import io.github.fencelock.DeniedException
import io.github.fencelock.Fencelock
import io.github.fencelock.Measurements
import io.github.fencelock.Series
import io.github.fencelock.UnsupportedException
import net.javacrumbs.shedlock.core.ClockProvider
import net.javacrumbs.shedlock.core.ExtensibleLockProvider
import net.javacrumbs.shedlock.core.LockConfiguration
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.io.TempDir
import java.net.InetAddress
import java.net.ServerSocket
import java.nio.file.Path
import java.time.Clock
import java.time.Duration
import java.time.Instant
import java.time.InstantSource
import java.time.ZoneOffset
import java.util.concurrent.FutureTask

private const val KEY = "job-lock:default:report"

/** Runs ShedLock's own provider tests, and tests the behaviour that is specific to this provider. */
class FencelockLockProviderTest : AbstractExtensibleLockProviderIntegrationTest() {
    @TempDir
    lateinit var folder: Path

    private val client by lazy { Fencelock.connectBlocking("file:${folder.resolve("locks")}") }
    private val provider by lazy { FencelockLockProvider(client) }

    @AfterEach
    fun close() {
        provider.close()
        client.close()
    }

    override fun getLockProvider(): ExtensibleLockProvider = provider

    override fun assertUnlocked(lockName: String) = assertEquals(0, holders(lockName))

    override fun assertLocked(lockName: String) = assertTrue(holders(lockName) > 0)

    private fun holders(name: String) =
        listOf(name, "$name:lockAtLeastFor").sumOf { client.inspectBlocking("job-lock:default:$it").holders.size }

    private fun job(least: Duration = Duration.ZERO, most: Duration = Duration.ofHours(5)) =
        LockConfiguration(Instant.now(), "report", most, least)

    private fun awaitUnlocked() {
        while (holders("report") > 0) Thread.sleep(20)
    }

    private fun assertExtendsTo(vararg hours: Long) {
        var running = provider.lock(job()).orElseThrow()
        for (most in hours.map(Duration::ofHours)) {
            running = running.extend(most, Duration.ZERO).orElseThrow()
            val left = client.inspectBlocking(KEY).holders.single().remaining.orElseThrow()
            assertTrue(left > most.minusHours(1), "$left")
        }
        running.unlock()
        assertUnlocked("report")
    }

    // ShedLock's versions of the next six tests need locks of 2 ms to 2 s to survive, which fails on a busy machine.

    @Test
    override fun shouldTimeout() {
        provider.lock(job(most = Duration.ofSeconds(4))).orElseThrow()
        awaitUnlocked()
        provider.lock(job()).orElseThrow().unlock()
    }

    @Test
    override fun shouldLockAtLeastFor() {
        val first = job(least = Duration.ofSeconds(2))
        provider.lock(first).orElseThrow().unlock()
        while (provider.lock(job()).isEmpty) Thread.sleep(20)
        // ShedLock's clock and the store count whole milliseconds.
        assertTrue(Instant.now().plusMillis(5) >= first.lockAtLeastUntil)
    }

    @Test
    override fun shouldBeAbleToExtendLock() = assertExtendsTo(7)

    @Test
    override fun shouldBeAbleToExtendMultipleTimes() = assertExtendsTo(7, 9)

    @Test
    override fun shouldNotBeAbleToExtendUnlockedLock() {
        val ended = provider.lock(job()).orElseThrow().apply { unlock() }
        assertThrows<IllegalStateException> { ended.extend(Duration.ofHours(1), Duration.ZERO) }
        assertUnlocked("report")
    }

    @Test
    override fun shouldNotBeAbleToExtendExpiredLock() {
        val expired = provider.lock(job(most = Duration.ofSeconds(4))).orElseThrow()
        awaitUnlocked()
        assertTrue(expired.extend(Duration.ofHours(1), Duration.ZERO).isEmpty)
        assertUnlocked("report")
    }

    /** ShedLock's version retries without a pause, and can take longer than the hang limit on a busy machine. */
    @Test
    override fun fuzzTestShouldPass() {
        var runs = 0
        fun runJob() {
            var running = provider.lock(job())
            while (running.isEmpty) {
                Thread.sleep(10)
                running = provider.lock(job())
            }
            val seen = runs
            Thread.sleep(1)
            runs = seen + 1
            running.get().unlock()
        }
        List(4) { FutureTask { repeat(20) { runJob() } } }.onEach { Thread(it).start() }.forEach { it.get() }
        assertEquals(80, runs)
    }

    @Test
    fun `a job is measured under as much of its name as fits`() {
        val received = mutableListOf<Series>()
        val job = LockConfiguration(Instant.now(), "x" + "ä".repeat(40), Duration.ofMinutes(5), Duration.ofMinutes(2))
        Measurements.subscribe(received::addAll).use { provider.lock(job).orElseThrow().unlock() }
        val acquires = received.filter { it.instrument.name == "fencelock.acquires" }
        val groups = acquires.map { it.attributes["fencelock.group"] }
        assertEquals(setOf("x" + "ä".repeat(31), "lockAtLeastFor"), groups.toSet())
    }

    @Test
    fun `an extension may shorten lockAtLeastFor`() {
        val (long, short) = Duration.ofMinutes(5) to Duration.ofMinutes(1)
        val held = provider.lock(LockConfiguration(Instant.now(), "report", long, short)).orElseThrow()
        held.extend(long, Duration.ZERO).orElseThrow().unlock()
        provider.lock(LockConfiguration(Instant.now(), "report", long, Duration.ZERO)).orElseThrow().unlock()
    }

    @Test
    fun `a slightly shorter lockAtLeastFor in an extension still keeps the guard`() {
        val (long, short) = Duration.ofMinutes(10) to Duration.ofMinutes(5)
        val held = provider.lock(LockConfiguration(Instant.now(), "report", long, short)).orElseThrow()
        held.extend(long, short.minusMillis(5000)).orElseThrow().unlock()
        val guard = client.inspectBlocking("$KEY:lockAtLeastFor").holders.single()
        assertTrue(guard.remaining.orElseThrow() > Duration.ofMinutes(3))
    }

    @Test
    fun `a quick job stays locked for lockAtLeastFor, and no longer`() {
        val (long, short) = Duration.ofMinutes(10) to Duration.ofMinutes(5)
        provider.lock(LockConfiguration(Instant.now(), "report", long, short)).orElseThrow().unlock()
        val holders = listOf(KEY, "$KEY:lockAtLeastFor").flatMap { client.inspectBlocking(it).holders }
        assertTrue(holders.maxOf { it.remaining.orElseThrow() } in Duration.ofMinutes(4)..short)
    }

    @Test
    fun `a provider leaves the job's bare name to the program, and other environments alone`() {
        client.lock("report").acquireBlocking().use { provider.lock(job(Duration.ofHours(1))).orElseThrow() }
        assertEquals(0, client.inspectBlocking("report:lockAtLeastFor").holders.size)
        assertTrue(FencelockLockProvider(client, "staging").lock(job()).isPresent)
    }

    @Test
    fun `a job whose key the server forbids is refused, even if its bare name is allowed`() {
        Redis(folder).use { redis ->
            assertEquals("OK", redis.cli("acl", "setuser", "default", "resetkeys", "~report*", "~{report*"))
            Fencelock.connectBlocking(redis.url).use { restricted ->
                restricted.lock("report").acquireBlocking().close()
                assertThrows<DeniedException> { FencelockLockProvider(restricted).lock(job()) }
            }
        }
    }

    @Test
    fun `the times of a stored configuration count from each run`() {
        for (ttl in listOf(null, Duration.ofHours(1))) {
            for (age in listOf(Duration.ofDays(1), Duration.ofMinutes(299))) {
                val host = FencelockLockProvider(client, ttl)
                val stored =
                    LockConfiguration(Instant.now() - age, "$ttl-$age", Duration.ofHours(5), Duration.ofHours(1))
                val running = host.lock(stored).orElseThrow()
                val holder = client.inspectBlocking("job-lock:default:${stored.name}").holders.single()
                assertTrue(holder.remaining.get() > Duration.ofMinutes(30), "[broken promise] lockAtMostFor")
                running.unlock()
                assertTrue(host.lock(stored).isEmpty, "[broken promise] lockAtLeastFor")
            }
        }
    }

    @Test
    fun `a slow acquire does not use up lockAtMostFor`() {
        val aDayForEachReading = object : InstantSource {
            private var now = Instant.now()

            override fun instant(): Instant = (now + Duration.ofDays(1)).also { now = it }
        }
        ClockProvider.setClock(aDayForEachReading.withZone(ZoneOffset.UTC))
        try {
            for (ttl in listOf(null, Duration.ofHours(1))) {
                val running = FencelockLockProvider(client, ttl).lock(job()).orElseThrow()
                running.extend(Duration.ofHours(6), Duration.ZERO).orElseThrow().unlock()
            }
        } finally {
            ClockProvider.setClock(Clock.systemUTC())
        }
    }

    @Test
    fun `a job without a lockAtMostFor is refused`() {
        assertThrows<IllegalArgumentException> { provider.lock(job(most = Duration.ZERO)) }
    }

    @Test
    fun `ZooKeeper refuses a lockAtLeastFor before it connects`() {
        ServerSocket(0, 1, InetAddress.getByName("127.0.0.1")).use { silent ->
            for (ttl in listOf(null, Duration.ofMinutes(1))) {
                val there = FencelockLockProvider("zookeeper://127.0.0.1:${silent.localPort}", ttl = ttl)
                val refused = assertThrows<UnsupportedException> { there.lock(job(least = Duration.ofSeconds(20))) }
                assertTrue("lockAtLeastFor" in refused.message.orEmpty(), refused.message)
            }
        }
    }

    @Test
    fun `a lockAtLeastFor that the store can't keep is refused`() {
        assertThrows<UnsupportedException> { provider.lock(job(Duration.ofDays(6), Duration.ofDays(7))) }
        assertUnlocked("report")
        val running = provider.lock(job(Duration.ofHours(1), Duration.ofDays(7))).orElseThrow()
        assertThrows<UnsupportedException> { running.extend(Duration.ofDays(7), Duration.ofDays(6)) }
        assertEquals(2, holders("report"))
    }

    @Test
    fun `a job extends after the provider is closed, and a stop adds nothing to lockAtLeastFor`() {
        val running = FencelockLockProvider(client, Duration.ofHours(1)).use { it.lock(job()).orElseThrow() }
        running.extend(Duration.ofHours(2), Duration.ofMinutes(5)).orElseThrow().unlock()
        client.close()
        Fencelock.connectBlocking("file:${folder.resolve("locks")}").use { other ->
            val keys = listOf(KEY, "$KEY:lockAtLeastFor")
            val longest = keys.flatMap { other.inspectBlocking(it).holders }.maxOf { it.remaining.orElseThrow() }
            assertTrue(longest in Duration.ofMinutes(3)..Duration.ofMinutes(5), "$longest")
        }
    }

    /** Begins a graceful close whose grace outlasts the hang limit, and returns once the client refuses new locks. */
    private fun beginClose(): FutureTask<Unit> = FutureTask { client.close(Duration.ofHours(1)) }.also {
        Thread(it).start()
        while (runCatching { client.lock("probe").acquireBlocking().close() }.isSuccess) Thread.sleep(10)
    }

    @Test
    fun `a graceful close waits for the last running job, and starts no other`() {
        fun lock(name: String) =
            provider.lock(LockConfiguration(Instant.now(), name, Duration.ofHours(5), Duration.ZERO))
        val running = listOf("report", "cleanup").map { lock(it).orElseThrow() }
        assertTrue(lock("report").isEmpty)
        val closed = beginClose()
        assertThrows<ClosedException> { lock("late") }
        running.forEach { it.extend(Duration.ofHours(6), Duration.ZERO).orElseThrow().unlock() }
        closed.get()
        Fencelock.connectBlocking("file:${folder.resolve("locks")}").use { other ->
            val keys = listOf("report", "cleanup").flatMap {
                listOf("job-lock:default:$it", "job-lock:default:$it:running")
            }
            assertEquals(0, keys.sumOf { other.inspectBlocking(it).holders.size })
        }
    }

    @Test
    fun `a graceful close waits neither for a skipped job, nor beyond lockAtMostFor`() {
        client.lock("job-lock:default:report:lockAtLeastFor").acquireBlocking().use {
            assertTrue(provider.lock(job()).isEmpty)
        }
        provider.lock(job()).orElseThrow().extend(Duration.ofSeconds(3), Duration.ZERO).orElseThrow()
        beginClose().get()
    }

    @Test
    fun `times are those of ShedLock's clock`() {
        ClockProvider.setClock(Clock.fixed(Instant.parse("2026-01-01T00:00:00Z"), ZoneOffset.UTC))
        try {
            val configuration = LockConfiguration(ClockProvider.now(), "report", Duration.ofMinutes(5), Duration.ZERO)
            val held = provider.lock(configuration).orElseThrow()
            assertEquals(1, client.inspectBlocking(KEY).holders.size)
            held.unlock()
            assertEquals(0, client.inspectBlocking(KEY).holders.size)
        } finally {
            ClockProvider.setClock(Clock.systemUTC())
        }
    }

    @Test
    fun `a start within the clock's millisecond leaves no guard`() {
        ClockProvider.setClock(Clock.fixed(Instant.parse("2026-01-01T00:00:00.0005Z"), ZoneOffset.UTC))
        try {
            val start = Instant.parse("2026-01-01T00:00:00.0005Z")
            provider.lock(LockConfiguration(start, "report", Duration.ofMinutes(5), Duration.ZERO)).get().unlock()
            assertUnlocked("report")
        } finally {
            ClockProvider.setClock(Clock.systemUTC())
        }
    }

    @Test
    fun `a job's lock lasts for lockAtMostFor without its host, also after an extension`() {
        provider.lock(job()).orElseThrow().extend(Duration.ofHours(9), Duration.ZERO).orElseThrow()
        client.close()
        Fencelock.connectBlocking("file:${folder.resolve("locks")}").use { other ->
            val left = other.inspectBlocking(KEY).holders.singleOrNull()?.remaining?.get() ?: Duration.ZERO
            assertTrue(left > Duration.ofHours(8), "[broken promise] the lock ends in $left")
        }
    }

    @Test
    fun `an extension may shorten lockAtMostFor, and is refused if the store can't keep it`() {
        val running = provider.lock(job()).orElseThrow()
        assertThrows<UnsupportedException> { running.extend(Duration.ofDays(2), Duration.ZERO) }
        running.extend(Duration.ofSeconds(3), Duration.ZERO).orElseThrow()
        client.lock(KEY).acquireBlocking(Duration.ofMinutes(1)).close()
    }

    @Test
    fun `a lock is renewed if the provider has a ttl, or if the store can't keep lockAtMostFor`() {
        fun ttlBy(provider: FencelockLockProvider): Duration = provider.use {
            val held = it.lock(job(most = Duration.ofDays(7))).orElseThrow()
            client.inspectBlocking(KEY).holders.single().ttl.orElseThrow().also { held.unlock() }
        }
        assertEquals(Duration.ofHours(1), ttlBy(FencelockLockProvider(client)))
        assertEquals(Duration.ofMinutes(3), ttlBy(FencelockLockProvider(client, Duration.ofMinutes(3))))
        assertThrows<IllegalArgumentException> { FencelockLockProvider(client, Duration.ofHours(2)) }
    }

    @Test
    fun `closing the client keeps the locks for lockAtLeastFor`() {
        val (long, short) = Duration.ofMinutes(5) to Duration.ofMinutes(1)
        val configuration = LockConfiguration(Instant.now(), "report", long, short)
        provider.lock(configuration).orElseThrow().unlock()
        provider.close()
        client.close()
        Fencelock.connectBlocking("file:${folder.resolve("locks")}").use { other ->
            FencelockLockProvider(other).use { assertTrue(it.lock(configuration).isEmpty) }
        }
    }
}
