package io.github.fencelock.shedlock

import io.github.fencelock.Fencelock
import net.javacrumbs.shedlock.core.LockConfiguration
import net.javacrumbs.shedlock.core.LockProvider
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.io.TempDir
import java.nio.file.Path
import java.time.Duration
import java.time.Instant

/** Counts the requests that a job sends to Redis. */
class RoundTripsTest(@TempDir folder: Path) {
    private val redis = Redis(folder)
    private val client = Fencelock.connectBlocking(redis.url)
    private val oneHour = Duration.ofHours(1)

    @AfterEach
    fun close() = redis.use { client.close() }

    private fun job(name: String, least: Duration = Duration.ZERO) =
        LockConfiguration(Instant.now(), name, Duration.ofHours(5), least)

    /** Counts the requests of a second run, as the first one also loads the scripts. */
    private fun count(run: (name: String) -> Unit): Int {
        run("first")
        return redis.countCommands("report") { run("report") }.also { redis.cli("flushall") }
    }

    /** Returns the round trips of a job without `lockAtLeastFor`, and those of a job with it. */
    private fun countJobs(provider: LockProvider): List<Int> =
        listOf(Duration.ZERO, oneHour).map { least -> count { provider.lock(job(it, least)).orElseThrow().unlock() } }

    @Test
    fun `a job takes two round trips, and one more to read the guard if it has a lockAtLeastFor`() {
        assertEquals(listOf(2, 3), countJobs(FencelockLockProvider(redis.url)))
        assertEquals(listOf(2, 3), countJobs(FencelockLockProvider(client)))
        assertEquals(listOf(2, 3), countJobs(FencelockLockProvider(client, "default")))
    }

    @Test
    fun `a job with a renewed lock reads or takes the guard`() =
        assertEquals(listOf(3, 3), countJobs(FencelockLockProvider(client, "default", ttl = oneHour)))

    @Test
    fun `an extension and a skipped run take one round trip each, and the job has one lock`() {
        val provider = FencelockLockProvider(client, "default")
        val roundTrips = count { name ->
            val running = provider.lock(job(name)).orElseThrow()
            assertTrue(provider.lock(job(name)).isEmpty)
            running.extend(Duration.ofHours(2), oneHour).orElseThrow().unlock()
        }
        assertEquals(4, roundTrips)
        provider.lock(job("report", oneHour)).orElseThrow()
        assertEquals("job-lock:default:report", redis.cli("keys", "job-lock:*"))
    }
}
