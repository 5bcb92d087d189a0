package io.github.fencelock.shedlock

import io.github.fencelock.ClientOptions
import io.github.fencelock.Fencelock
import io.github.fencelock.InvalidArgumentException
import io.github.fencelock.UnsupportedException
import net.javacrumbs.shedlock.core.LockConfiguration
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.io.TempDir
import java.nio.file.Path
import java.time.Duration
import java.time.Instant

/** The options for a server that can't keep a lock, and for the recovery pause. */
class SafetyTest(@TempDir folder: Path) {
    private val redis = Redis(folder).apply {
        cli("config", "set", "maxmemory", "100mb")
        cli("config", "set", "maxmemory-policy", "allkeys-lru")
    }
    private val oneHour = Duration.ofHours(1)
    private val patient = ClientOptions().connectTimeout(oneHour).responseTimeout(oneHour)

    @AfterEach
    fun close() = redis.close()

    private fun lockOnce(options: ClientOptions) = Fencelock.connectBlocking(redis.url, options).use {
        it.lock("a").ttl(oneHour).tryAcquireBlocking().orElseThrow().close()
    }

    @Test
    fun `an evicting server needs the option`() {
        assertThrows<UnsupportedException> { lockOnce(patient) }
        lockOnce(patient.dangerAcceptUnsafeServer().recoveryPause(Duration.ZERO))
    }

    @Test
    fun `a wrong recovery pause, and one below the TTL, are refused by name`() {
        for (pause in listOf(Duration.ofNanos(-1), Duration.ofNanos(1), Duration.ofSeconds(2))) {
            val refusal = assertThrows<InvalidArgumentException> { lockOnce(patient.lazy().recoveryPause(pause)) }
            assertTrue("recovery_pause" in refusal.message.orEmpty(), refusal.message)
        }
    }

    @Test
    fun `jobs run on an evicting server`() = Fencelock.connectBlocking(redis.url, patient.lazy()).use { client ->
        for (ttl in listOf(null, oneHour)) {
            val job = LockConfiguration(Instant.now(), "report-$ttl", oneHour, oneHour)
            FencelockLockProvider(client, ttl).lock(job).orElseThrow().unlock()
        }
    }
}
