package io.github.fencelock.shedlock

import io.github.fencelock.Client
import io.github.fencelock.Fencelock
import net.javacrumbs.shedlock.core.ClockProvider
import net.javacrumbs.shedlock.core.LockConfiguration
import net.javacrumbs.shedlock.core.LockProvider
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.io.TempDir
import java.nio.file.Path
import java.time.Duration

private const val PREFIX = "job-lock:default:"
private val ONE_HOUR: Duration = Duration.ofHours(1)

/** A host's provider. A crash frees its keys early if it `renews` them. */
private class Host(val name: String, val provider: LockProvider, val renews: Boolean)

/** Tests that providers with and without a `ttl` exclude each other, in both directions. */
class ExclusionTest(@param:TempDir private val folder: Path) {
    private var jobs = 0

    @Test
    fun `on Redis`() = Redis(folder).use { testAllPairs(it.url, isRedis = true) }

    /** A file stands for the stores that can't shorten a lock, such as PostgreSQL. */
    @Test
    fun `in a file`() = testAllPairs("file:${folder.resolve("locks")}", isRedis = false)

    private fun testAllPairs(url: String, isRedis: Boolean) = Fencelock.connectBlocking(url).use { client ->
        val hosts = listOf(null, ONE_HOUR).flatMap { ttl ->
            listOf(
                Host("ttl $ttl, an environment", FencelockLockProvider(client, "default", ttl = ttl), ttl != null),
                Host("ttl $ttl, only a client", FencelockLockProvider(client, ttl), ttl != null),
            )
        }
        for (first in hosts) {
            for (second in hosts) testPair(client, first, second, isRedis)
        }
    }

    private fun job(name: String, least: Duration) =
        LockConfiguration(ClockProvider.now(), name, Duration.ofHours(5), least)

    private fun testPair(client: Client, first: Host, second: Host, isRedis: Boolean) {
        fun assertSkips(name: String, state: String, vararg leasts: Duration) = leasts.forEach { least ->
            val broken = "[broken promise] (${second.name}) with lockAtLeastFor $least runs: (${first.name}) $state"
            assertTrue(second.provider.lock(job(name, least)).isEmpty, broken)
        }
        val (finished, crashed) = "job-${jobs++}" to "job-${jobs++}"

        val running = first.provider.lock(job(finished, Duration.ZERO)).orElseThrow()
        assertSkips(finished, "is running", Duration.ZERO, ONE_HOUR)
        running.unlock()
        // The skipped runs have left nothing behind.
        second.provider.lock(job(finished, Duration.ZERO)).orElseThrow().unlock()
        first.provider.lock(job(finished, ONE_HOUR)).orElseThrow().unlock()
        assertSkips(finished, "has finished", Duration.ZERO, ONE_HOUR)

        if (!first.renews) return
        first.provider.lock(job(crashed, ONE_HOUR)).orElseThrow()
        // This leaves the server as it is one TTL after a crash.
        client.forceReleaseBlocking(PREFIX + crashed)
        assertSkips(crashed, "has crashed", ONE_HOUR)
        if (second.renews || !isRedis) assertSkips(crashed, "has crashed", Duration.ZERO)
    }
}
