import io.github.fencelock.Fencelock
import kotlinx.coroutines.runBlocking
import kotlin.time.Duration.Companion.seconds

fun main() = runBlocking {
    Fencelock.connect().use { client ->
        client.lock("invoice-17", ttl = 10.seconds).withLock(timeout = 5.seconds) { lease ->
            println("writing with fencing token ${lease.fence}")
        }
    }
}
