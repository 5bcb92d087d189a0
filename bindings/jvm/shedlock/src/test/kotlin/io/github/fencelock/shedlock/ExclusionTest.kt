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

/** Tests that today's providers and the released ones exclude each other, in both directions. */
class ExclusionTest(@param:TempDir private val folder: Path) {
    private var jobs = 0

    @Test
    fun `on Redis`() = Redis(folder).use { testAllPairs(it.url, isRedis = true) }

    /** A file stands for the stores that can't shorten a lock, such as PostgreSQL. */
    @Test
    fun `in a file`() = testAllPairs("file:${folder.resolve("locks")}", isRedis = false)

    private fun testAllPairs(url: String, isRedis: Boolean) = Fencelock.connectBlocking(url).use { client ->
        val current = listOf(null, ONE_HOUR).flatMap { ttl ->
            listOf(
                Host("today's, ttl $ttl", FencelockLockProvider(client, "default", ttl = ttl), ttl != null),
                Host("today's of a client, ttl $ttl", FencelockLockProvider(client, ttl), ttl != null),
            )
        }
        val all = current + listOf(
            Host("ef130c7e", ProviderOfEf130c7e(client), renews = true),
            Host("d5c6ccda", ProviderWithBareName(client, setsGuards = true), renews = false),
            Host("e043aae4", ProviderWithBareName(client, setsGuards = !isRedis), renews = false),
        )
        for (first in all) {
            for (second in if (first in current) all else current) testPair(client, first, second, isRedis)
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
