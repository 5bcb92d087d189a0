package io.github.fencelock

import java.security.GeneralSecurityException
import java.security.KeyStore
import java.security.cert.Certificate
import java.util.Base64

private val LINES = Base64.getMimeEncoder(64, "\n".toByteArray())

private fun pem(label: String, bytes: ByteArray): String =
    "-----BEGIN $label-----\n${LINES.encodeToString(bytes)}\n-----END $label-----\n"

private fun pem(certificates: List<Certificate>): String =
    certificates.joinToString("") { pem("CERTIFICATE", it.encoded) }

private fun <T> reading(read: () -> T): T = try {
    read()
} catch (failed: GeneralSecurityException) {
    throw InvalidArgumentException("the key store can't be read (${failed.message}); check its password")
}

/** Returns the certificates of a trust store in PEM. */
internal fun trustedPem(store: KeyStore): String = reading {
    pem(store.aliases().toList().sorted().mapNotNull(store::getCertificate)).ifEmpty {
        throw InvalidArgumentException("the trust store has no certificate; give its password, or the option tlsCa")
    }
}

/** Returns a key's chain of certificates, and the key, in PEM. */
internal fun keyPems(store: KeyStore, password: CharArray?, alias: String?): Pair<String, String> = reading {
    val name = alias ?: store.aliases().toList().singleOrNull(store::isKeyEntry)
        ?: throw InvalidArgumentException("the key store has no key, or several; name one, or give the option tlsCert")
    val (chain, key) = store.getCertificateChain(name) to store.getKey(name, password ?: CharArray(0))?.encoded
    if (chain == null || key == null) {
        throw InvalidArgumentException("the key store does not hand out the key $name; give the option tlsCert")
    }
    pem(chain.toList()) to pem("PRIVATE KEY", key)
}
