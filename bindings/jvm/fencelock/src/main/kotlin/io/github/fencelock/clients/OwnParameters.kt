package io.github.fencelock.clients

private val PARAMETER = Regex("[?&]([\\w-]+)=([^&]*)")

/**
 * The parameters of a Redis URL that decide where or how fencelock locks, in lower case without `_` and `-`. Those of a
 * login are left out, as a missing login fails anyway.
 */
private val OWN_NAMES = Regex(
    "(key)?prefix|db|database|virtualhost|addr|announced|master|minreplicas|minothersentinels|fenceretention|" +
        "recoverypause|dangeraccept(invalidcerts|unsafeserver)|(sentinel)?passwordfile|" +
        "tls(ca|cert|key|checkhostname|minversion|servername)",
)

/**
 * Refuses a Redis client's URL with fencelock's own parameters. That client ignores them, so its locks would not exclude
 * those of a program that gives the same URL to fencelock. The Spring starter calls this, too.
 *
 * @param hasPrefix Whether the locks get a prefix in another way.
 */
internal fun checkHasNoOwnParameters(url: String, source: String, hasPrefix: Boolean, advice: String) {
    val names = PARAMETER.findAll(url.substringAfterLast('@')).map { it.destructured }.filter { (given, value) ->
        val name = given.replace("_", "").replace("-", "").lowercase()
        val isApplied = if (name.endsWith("prefix")) hasPrefix else name in setOf("db", "database") && value == "0"
        OWN_NAMES.matches(name) && !isApplied
    }.map { (given) -> given }.toList()
    // The values are not shown, as one may be a secret.
    if (names.isNotEmpty()) refuse("$source, whose parameters $names would have no effect on locks", advice)
}
