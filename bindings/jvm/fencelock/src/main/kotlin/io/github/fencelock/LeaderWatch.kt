package io.github.fencelock

import io.github.fencelock.generated.awaitChange
import kotlinx.coroutines.runBlocking
import java.util.Optional

/**
 * Reports each change of an election's leader, to one thread at a time. `Election.watch` creates it. It sends requests
 * only during [next], and needs no closing.
 */
public class LeaderWatch internal constructor(private val client: Client, private val name: String) {
    /** The ID of the leader that was reported last; empty if nobody led, and null before the first report. */
    @Volatile
    private var known: String? = null

    /**
     * Waits until the leader differs from the one that was reported last, and returns it; empty if nobody leads. The
     * first call reports the present state. A term of less than 250 ms may be missed.
     *
     * An outage does not end the wait. An interrupt does, and the next call then reports the change.
     *
     * @throws ClosedException if the client is closed
     */
    @Throws(InterruptedException::class)
    public fun next(): Optional<Holder> = Optional.ofNullable(record(runBlocking { awaitLeader() }))

    internal suspend fun changed(): Holder? = record(awaitLeader())

    private suspend fun awaitLeader(): Holder? =
        awaitUniffi { awaitChange(client.handle, name, known) }.holders.firstOrNull()?.let(::Holder)

    private fun record(leader: Holder?): Holder? = leader.also { known = it?.id.orEmpty() }
}
