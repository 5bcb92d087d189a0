package io.github.fencelock.shedlock

import io.github.fencelock.Client
import io.github.fencelock.InternalFencelockApi
import io.github.fencelock.Lease
import io.github.fencelock.UnsupportedException
import net.javacrumbs.shedlock.core.LockConfiguration
import net.javacrumbs.shedlock.core.LockProvider
import net.javacrumbs.shedlock.core.SimpleLock
import java.time.Duration
import java.time.Instant
import java.util.Optional

// Frozen copies of the locks that released providers take and check. Don't adapt them to today's provider.

private fun leastOf(job: LockConfiguration): Duration = Duration.between(Instant.now(), job.lockAtLeastUntil)

/** The provider of `ef130c7e` with the default prefix. */
internal class ProviderOfEf130c7e(private val client: Client) : LockProvider {
    override fun lock(job: LockConfiguration): Optional<SimpleLock> {
        val key = "job-lock:default:${job.name}"
        val lease = client.lock(key).ttl(Duration.ofMinutes(5)).tryAcquireBlocking().orElse(null)
            ?: return Optional.empty()
        val stays = leastOf(job) > Duration.ZERO
        val guard = client.lock("$key:lockAtLeastFor").renew(false).ttl(if (stays) leastOf(job) else lease.remaining)
        if (guard.tryAcquireBlocking().map { if (stays) it.abandon() else it.close() }.isEmpty) {
            lease.close()
            return Optional.empty()
        }
        return Optional.of(SimpleLock { if (stays) lease.abandon(leastOf(job)) else lease.close() })
    }
}

/** The providers of `d5c6ccda` and `e043aae4` that are given only a client. On Redis, the latter sets no guards. */
@OptIn(InternalFencelockApi::class)
internal class ProviderWithBareName(private val client: Client, private val setsGuards: Boolean) : LockProvider {
    override fun lock(job: LockConfiguration): Optional<SimpleLock> {
        val keys = listOf("job-lock:default:${job.name}", job.name)
        val guards = keys.map { "$it:lockAtLeastFor" }
        val leases = ArrayList<Lease>()
        val stays = leastOf(job) > Duration.ZERO
        fun acquire(key: String, time: Duration) = client.lock(key).expireAfter(time).tryAcquireBlocking()
        val mayRun = keys.all { acquire(it, job.lockAtMostFor).map(leases::add).isPresent } &&
            (!(setsGuards || stays) || guards.all { client.inspectBlocking(it).holders.isEmpty() }) &&
            (!(setsGuards && stays) || guards.all { acquire(it, leastOf(job)).map(Lease::abandon).isPresent })
        if (!mayRun) {
            leases.forEach(Lease::close)
            return Optional.empty()
        }
        val tokens = leases.map { it.abandonToToken() }
        val unlock = SimpleLock {
            for (token in tokens) {
                try {
                    if (stays) token.setExpiry(leastOf(job)) else token.release()
                } catch (_: UnsupportedException) {
                    token.release()
                }
            }
        }
        return Optional.of(unlock)
    }
}
