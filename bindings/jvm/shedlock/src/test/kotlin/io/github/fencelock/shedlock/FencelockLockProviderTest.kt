package io.github.fencelock.shedlock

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
import java.nio.file.Path
import java.time.Clock
import java.time.Duration
import java.time.Instant
import java.time.ZoneOffset

/** ShedLock's own tests for providers, and what this one does besides. */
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

    private fun job(least: Duration = Duration.ZERO) =
        LockConfiguration(Instant.now(), "report", Duration.ofDays(7), least)

    @Test
    fun `a job is measured under as much of its name as fits`() {
        val heard = mutableListOf<Series>()
        val job = LockConfiguration(Instant.now(), "x" + "ä".repeat(40), Duration.ofMinutes(5), Duration.ofMinutes(2))
        Measurements.subscribe(heard::addAll).use { provider.lock(job).orElseThrow().unlock() }
        val acquires = heard.filter { it.instrument.name == "fencelock.acquires" }
        val groups = acquires.map { it.attributes["fencelock.group"] }
        assertEquals(setOf("x" + "ä".repeat(31), "lockAtLeastFor"), groups.toSet())
    }

    @Test
    fun `an extension may be kept for less time than was asked for at first`() {
        val (long, short) = Duration.ofMinutes(5) to Duration.ofMinutes(1)
        val held = provider.lock(LockConfiguration(Instant.now(), "report", long, short)).orElseThrow()
        held.extend(long, Duration.ZERO).orElseThrow().unlock()
        provider.lock(LockConfiguration(Instant.now(), "report", long, Duration.ZERO)).orElseThrow().unlock()
    }

    @Test
    fun `an extension may begin a moment earlier, and is kept all the same`() {
        val (long, short) = Duration.ofMinutes(5) to Duration.ofMinutes(1)
        val held = provider.lock(LockConfiguration(Instant.now(), "report", long, short)).orElseThrow()
        held.extend(long, short.minusMillis(5000)).orElseThrow().unlock()
        val guard = client.inspectBlocking("report:lockAtLeastFor").holders.single()
        assertTrue(guard.remaining.orElseThrow() > Duration.ofSeconds(30))
    }

    @Test
    fun `a quick job's own lock stays taken, at which ShedLock's own provider looks`() {
        val (long, short) = Duration.ofMinutes(10) to Duration.ofMinutes(5)
        provider.lock(LockConfiguration(Instant.now(), "report", long, short)).orElseThrow().unlock()
        val job = client.inspectBlocking("report").holders.single()
        assertTrue(job.remaining.orElseThrow() > Duration.ofMinutes(4))
    }

    @Test
    fun `both forms of key are taken and respected, whichever constructor is used`() {
        for (ours in listOf(provider, FencelockLockProvider(client, "default"))) {
            for (key in listOf("report", "job-lock:default:report")) {
                for (taken in listOf(key, "$key:lockAtLeastFor")) {
                    client.lock(taken).acquireBlocking().use {
                        assertTrue(ours.lock(job(Duration.ofHours(1))).isEmpty, "[broken promise] beside $taken")
                    }
                }
                val running = ours.lock(job()).orElseThrow()
                assertTrue(client.lock(key).tryAcquireBlocking().isEmpty, "[broken promise] $key is free")
                running.unlock()
            }
        }
        provider.lock(job()).orElseThrow()
        assertTrue(FencelockLockProvider(client, "staging").lock(job()).isPresent)
    }

    @Test
    fun `a lockAtLeastFor that the store can't keep is refused`() {
        assertThrows<UnsupportedException> { provider.lock(job(Duration.ofDays(6))) }
        assertUnlocked("report")
        val running = provider.lock(job(Duration.ofHours(1))).orElseThrow()
        assertThrows<UnsupportedException> { running.extend(Duration.ofDays(7), Duration.ofDays(6)) }
        assertEquals(2, holders("report"))
    }

    @Test
    fun `a job extends after the provider is closed, and a stop adds nothing to lockAtLeastFor`() {
        val running = FencelockLockProvider(client, Duration.ofHours(1)).use { it.lock(job()).orElseThrow() }
        running.extend(Duration.ofHours(2), Duration.ofMinutes(5)).orElseThrow().unlock()
        client.close()
        Fencelock.connectBlocking("file:${folder.resolve("locks")}").use { other ->
            val keys = listOf("report", "job-lock:default:report").flatMap { listOf(it, "$it:lockAtLeastFor") }
            val longest = keys.flatMap { other.inspectBlocking(it).holders }.maxOf { it.remaining.orElseThrow() }
            assertTrue(longest in Duration.ofMinutes(3)..Duration.ofMinutes(5), "$longest")
        }
    }

    @Test
    fun `times are those of ShedLock's clock`() {
        ClockProvider.setClock(Clock.fixed(Instant.parse("2026-01-01T00:00:00Z"), ZoneOffset.UTC))
        try {
            val configuration = LockConfiguration(ClockProvider.now(), "report", Duration.ofMinutes(5), Duration.ZERO)
            val held = provider.lock(configuration).orElseThrow()
            assertEquals(1, client.inspectBlocking("report").holders.size)
            held.unlock()
            assertEquals(0, client.inspectBlocking("report").holders.size)
        } finally {
            ClockProvider.setClock(Clock.systemUTC())
        }
    }

    @Test
    fun `a host may be without the server for a minute, or for as long as the provider says`() {
        fun ttlBy(provider: FencelockLockProvider): Duration = provider.use {
            val held = it.lock(LockConfiguration(Instant.now(), "long", Duration.ofMinutes(10), Duration.ZERO))
                .orElseThrow()
            client.inspectBlocking("long").holders.single().ttl.orElseThrow().also { held.unlock() }
        }
        assertEquals(Duration.ofMinutes(1), ttlBy(FencelockLockProvider(client)))
        assertEquals(Duration.ofMinutes(3), ttlBy(FencelockLockProvider(client, Duration.ofMinutes(3))))
        assertThrows<IllegalArgumentException> { FencelockLockProvider(client, Duration.ofHours(2)) }
    }

    @Test
    fun `a service that ends does not give back what is to be kept`() {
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
