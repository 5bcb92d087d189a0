package io.github.fencelock

/** How a backend keeps a lock with a fixed expiry. It mirrors the core's type of this name. */
internal enum class ExpirySupport {
    /** Redis stores any expiry, and can shorten it. */
    STORED,

    /** The lock is a lease, which can only be extended. */
    LEASE,

    /** On ZooKeeper, the lock ends with its client's session. */
    SESSION,
    ;

    companion object {
        /** Returns the support of the backend with this URL, which the core has accepted. */
        fun of(url: String?): ExpirySupport {
            val scheme = (url ?: System.getenv("FENCELOCK_URL")).orEmpty().substringBefore(":").lowercase()
            return when {
                listOf("redis", "valkey", "unix").any { it in scheme } -> STORED
                "zookeeper" in scheme -> SESSION
                else -> LEASE
            }
        }
    }
}
