package io.github.fencelock

import java.security.GeneralSecurityException
import java.security.KeyStore
import java.security.cert.Certificate
import java.util.Base64

private val PEM_ENCODER = Base64.getMimeEncoder(64, "\n".toByteArray())

private fun encodePem(label: String, bytes: ByteArray): String =
    "-----BEGIN $label-----\n${PEM_ENCODER.encodeToString(bytes)}\n-----END $label-----\n"

private fun encodePem(certificates: List<Certificate>): String =
    certificates.joinToString("") { encodePem("CERTIFICATE", it.encoded) }

private fun <T> readingStore(read: () -> T): T = try {
    read()
} catch (failed: GeneralSecurityException) {
    throw InvalidArgumentException("the key store can't be read (${failed.message}); check its password")
}

/** Returns the certificates of a trust store in PEM. */
internal fun trustedPem(store: KeyStore): String = readingStore {
    encodePem(store.aliases().toList().sorted().mapNotNull(store::getCertificate)).ifEmpty {
        throw InvalidArgumentException("the trust store has no certificate; give its password, or the option tlsCa")
    }
}

/** Returns a key's chain of certificates, and the key, in PEM. */
internal fun keyPems(store: KeyStore, password: CharArray?, alias: String?): Pair<String, String> = readingStore {
    val name = alias ?: store.aliases().toList().singleOrNull(store::isKeyEntry)
        ?: throw InvalidArgumentException("the key store has no key, or several; name one, or give the option tlsCert")
    val (chain, key) = store.getCertificateChain(name) to store.getKey(name, password ?: CharArray(0))?.encoded
    if (chain == null || key == null) {
        throw InvalidArgumentException("the key store does not hand out the key $name; give the option tlsCert")
    }
    encodePem(chain.toList()) to encodePem("PRIVATE KEY", key)
}
