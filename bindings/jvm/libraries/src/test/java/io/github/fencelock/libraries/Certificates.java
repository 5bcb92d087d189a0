package io.github.fencelock.libraries;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;

/** A CA, and a certificate from it that serves both the server and its clients. */
record Certificates(Path ca, Path cert, Path key, Path trustStore, Path keyStore) {
  static final String PASSWORD = "of-the-store";

  static Certificates make(Path folder) throws IOException, GeneralSecurityException {
    String output = Redis.run("sh", "-ec", """
        cd "$0"
        new="openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -x509 -days 2"
        $new -subj /CN=ca -keyout ca.key -out ca.pem
        $new -subj /CN=redis -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key \\
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false
        openssl pkcs12 -export -in cert.pem -inkey key.pem -passout "pass:$1" -out keys.p12
        """, folder.toString(), PASSWORD);
    assertTrue(Files.exists(folder.resolve("keys.p12")), output);
    KeyStore trust = KeyStore.getInstance("PKCS12");
    trust.load(null, null);
    try (var ca = Files.newInputStream(folder.resolve("ca.pem"));
        OutputStream file = Files.newOutputStream(folder.resolve("trust.p12"))) {
      trust.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(ca));
      trust.store(file, PASSWORD.toCharArray());
    }
    return new Certificates(folder.resolve("ca.pem"), folder.resolve("cert.pem"), folder.resolve("key.pem"),
        folder.resolve("trust.p12"), folder.resolve("keys.p12"));
  }

  /** Starts a server that speaks only TLS, and wants a client certificate. */
  Redis server(Path folder) throws IOException {
    return new Redis(
        folder, "port 0", "tls-port PORT", "tls-ca-cert-file " + ca, "tls-cert-file " + cert, "tls-key-file " + key);
  }
}
