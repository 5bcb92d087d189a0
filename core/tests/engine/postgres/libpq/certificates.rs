//! Certificates and revocation lists, made by `openssl` as in PostgreSQL's manual.

use std::fs;

use fencelock::blocking::Client;

use super::{CA, Connects, Fixture, NAMES, NEW_KEY, Refuses, Warns, openssl};

const FULL: &str = "sslmode=verify-full&sslrootcert=root.crt";
const CHAIN: &str = "sslmode=verify-ca&sslrootcert=root.crt";

impl Fixture {
    /// Makes `NAME.key`, and a request for a certificate with that common name.
    fn request(&self, name: &str) {
        let line = format!("req {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.csr");
        openssl(&self.home, &line);
    }

    /// Signs a request as `NAME.crt`. Without extensions, OpenSSL before 3.2 makes version 1.
    fn sign(&self, name: &str, request: &str, issuer: &str, extensions: &str, more: &str) {
        self.write("sign.ext", extensions);
        let extensions = if extensions.is_empty() { "" } else { "-extfile sign.ext" };
        let signer = format!("-CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial");
        let line = format!("x509 -req -in {request}.csr {signer} {extensions} {more}");
        openssl(&self.home, &format!("{line} -out {name}.crt"));
    }

    /// Makes a key and a certificate whose common name is `name`.
    fn issue(&self, name: &str, issuer: &str, extensions: &str) {
        self.request(name);
        self.sign(name, name, issuer, extensions, "");
    }

    /// Makes the server present a new certificate, followed by its issuer's.
    fn show(&self, issuer: &str, extensions: &str) {
        self.sign("leaf", "server", issuer, extensions, "");
        self.set_file("ssl_cert_file", &format!("leaf.crt {issuer}.crt"));
    }

    /// Writes the revocation list `ISSUER.crl`, which revokes these certificates.
    fn revoke(&self, issuer: &str, certificates: &[&str], more: &str) {
        let settings = "[ca]\ndefault_ca=d\n[d]\ndatabase=index\ndefault_md=sha256\n\
            default_crl_days=2\n[v2]\nauthorityKeyIdentifier=issuer:always\n\
            [part]\nissuingDistributionPoint=critical,@scope\n[scope]\nonlyCA=TRUE\n";
        self.write("ca.cnf", settings);
        self.write("index", "");
        let signer = format!("ca -config ca.cnf -cert {issuer}.crt -keyfile {issuer}.key");
        for certificate in certificates {
            openssl(&self.home, &format!("{signer} -revoke {certificate}.crt"));
        }
        openssl(&self.home, &format!("{signer} -gencrl {more} -out {issuer}.crl"));
    }
}

#[test]
fn the_common_name_counts_unless_the_certificate_has_other_names() {
    let mut test = Fixture::with_tls();
    let other_name = Refuses("not valid for the name");
    for (extensions, verdict) in [
        ("", Connects),
        ("basicConstraints=CA:false", Connects),
        (CA, Connects),
        ("subjectAltName=IP:127.0.0.1", Connects),
        ("subjectAltName=DNS:db.example", other_name),
        ("extendedKeyUsage=clientAuth", Refuses("was rejected")),
        ("keyUsage=cRLSign", Refuses("was rejected")),
        (&format!("{CA}\n1.2.3.4=critical,ASN1:NULL"), Refuses("was rejected")),
    ] {
        test.show("root", extensions);
        test.expect_both(FULL, "", verdict);
    }
    test.show("root", "subjectAltName=DNS:*.db.example");
    for (host, verdict) in [("a.db.example", Connects), ("a.b.db.example", other_name)] {
        test.expect_both_since(
            0,
            &test.url(FULL).replace("localhost", host),
            "PGHOSTADDR=127.0.0.1",
            verdict,
        );
    }
    test.sign("leaf", "server", "root", "authorityKeyIdentifier=none", "-subj /CN=root");
    test.set_file("ssl_cert_file", "leaf.crt");
    test.expect_both(CHAIN, "", Refuses("same subject"));
    openssl(&test.home, "req -x509 -key server.key -subj /CN=localhost -out own.crt");
    test.set_file("ssl_cert_file", "own.crt");
    let url = test.url("sslmode=verify-full&sslrootcert=own.crt");
    test.expect_both_since(0, &url, "", Connects);
    test.expect_both_since(0, &url.replace("localhost", "127.0.0.1"), "", other_name);
    test.expect_both(FULL, "", Refuses("no trusted CA"));
}

#[test]
fn every_link_of_a_chain_is_checked() {
    let mut test = Fixture::with_tls();
    let rejected = Refuses("was rejected");
    let constrained = format!("{CA}\nnameConstraints=critical,permitted;DNS:db.example");
    for (extensions, verdict) in [
        ("basicConstraints=CA:false", rejected),
        ("", rejected),
        (&format!("{CA}\nkeyUsage=digitalSignature"), rejected),
        (&format!("{CA}\nextendedKeyUsage=clientAuth"), rejected),
        (CA, Connects),
    ] {
        test.issue("middle", "root", extensions);
        for leaf in ["", NAMES] {
            test.show("middle", leaf);
            test.expect_both(FULL, "", verdict);
        }
    }
    // The chain must end in a root, unless fencelock's `tls_ca` names the CA.
    test.expect_both("sslmode=verify-ca&sslrootcert=middle.crt", "", Refuses("root"));
    test.expect_fencelock(&test.url("tls_ca=middle.crt"), "", Connects);
    // An intermediate with the issuer's name, but another key.
    test.issue("middle", "root", CA);
    test.set_file("ssl_cert_file", "leaf.crt middle.crt");
    test.expect_both(CHAIN, "", rejected);
    test.issue("middle", "root", &constrained);
    for (leaf, verdict) in [(NAMES, rejected), ("subjectAltName=DNS:db.example", Connects)] {
        test.show("middle", leaf);
        test.expect_both(CHAIN, "", verdict);
    }
    test.show("middle", "");
    test.expect_fencelock(&test.url(FULL), "", rejected);
    test.issue("middle", "root", &format!("{CA},pathlen:0"));
    test.issue("lower", "middle", CA);
    test.show("lower", "");
    test.set_file("ssl_cert_file", "leaf.crt lower.crt middle.crt");
    test.expect_both(CHAIN, "", rejected);
}

#[test]
fn an_expired_root_is_not_trusted() {
    let mut test = Fixture::with_tls();
    test.write("index", "");
    test.write("serial", "05");
    test.write(
        "old.cnf",
        "[ca]\ndefault_ca=d\n[d]\ndatabase=index\nserial=serial\nnew_certs_dir=.\n\
         default_md=sha256\npolicy=p\n[p]\ncommonName=supplied\n",
    );
    let line = "ca -batch -notext -config old.cnf -selfsign -keyfile root.key -in root.csr \
        -extfile ca.ext -startdate 20200101000000Z -enddate 20210101000000Z -out old.crt";
    openssl(&test.home, line);
    test.expect_both("sslmode=verify-ca&sslrootcert=old.crt", "", Refuses("expired"));
    test.write("both.crt", &test.read("old.crt root.crt"));
    test.expect_both("sslmode=verify-ca&sslrootcert=both.crt", "", Connects);
}

#[test]
fn the_default_root_counts_in_every_mode() {
    let mut test = Fixture::with_tls();
    openssl(&test.home, "req -x509 -key root.key -subj /CN=other -out .postgresql/root.crt");
    test.expect_both("", "", Warns("without encryption"));
    test.server.set_hba(&["hostssl all app 127.0.0.1/32 scram-sha-256"]);
    test.expect_both("", "", Refuses("no trusted CA"));
    test.expect_both("sslmode=require", "", Refuses("no trusted CA"));
    test.write(".postgresql/root.crt", &test.read("root.crt"));
    test.expect_both("", "", Connects);
    // The order of Prisma's parameters makes no difference.
    let url = test.url("sslaccept=strict&sslmode=require").replace("localhost", "db.example");
    test.expect_fencelock(&url, "PGHOSTADDR=127.0.0.1", Refuses("not valid for the name"));
}

#[test]
fn a_revoked_certificate_is_refused_wherever_the_list_is_named() {
    let mut test = Fixture::with_tls();
    fs::create_dir(test.home.join("lists")).unwrap();
    test.write(".pg_service.conf", "[shop]\nsslcrl=root.crl\n");
    for (revoked, version, verdict) in [
        (&[][..], "", Connects),
        (&["server"], "", Refuses("revoked")),
        (&["server"], "-crlexts v2", Refuses("revoked")),
    ] {
        test.revoke("root", revoked, version);
        test.write("lists/root.crl", &test.read("root.crl"));
        openssl(&test.home, "rehash lists");
        test.expect_both(&format!("{FULL}&sslcrl=root.crl"), "", verdict);
        test.expect_both("sslmode=require&sslrootcert=root.crt", "PGSSLCRL=root.crl", verdict);
        test.expect_both(FULL, "PGSSLCRLDIR=lists", verdict);
        test.expect_both(FULL, "PGSERVICE=shop", verdict);
        test.write(".postgresql/root.crl", &test.read("root.crl"));
        test.expect_both(FULL, "", verdict);
    }
    // A revocation list inside the CA file applies in addition to `sslcrl`.
    test.write("both.crt", &test.read("root.crt root.crl"));
    test.revoke("root", &[], "-crl_lastupdate 20200101000000Z");
    test.expect_both(
        "sslmode=verify-full&sslrootcert=both.crt&sslcrl=root.crl",
        "",
        Refuses("revoked"),
    );
}

#[test]
fn each_ca_of_a_chain_needs_a_current_revocation_list() {
    let mut test = Fixture::with_tls();
    test.issue("middle", "root", CA);
    test.show("middle", "");
    let stale = "-crl_lastupdate 20200101000000Z -crl_nextupdate 20210101000000Z";
    for (revoked, more, lists, verdict) in [
        (&[][..], "", "root.crl middle.crl", Connects),
        (&[], "", "middle.crl", Refuses("revocation list")),
        (&[], stale, "root.crl middle.crl", Refuses("revocation list")),
        (&[], "-crlexts part", "root.crl middle.crl", Refuses("revocation list")),
        (&["middle"], "", "root.crl middle.crl", Refuses("revoked")),
    ] {
        test.revoke("root", revoked, "");
        test.revoke("middle", &[], more);
        test.write("all.crl", &test.read(lists));
        test.expect_both(FULL, "PGSSLCRL=all.crl", verdict);
    }
    // A revocation list with the issuer's name, but signed by another key.
    test.revoke("root", &[], "");
    test.issue("middle", "root", CA);
    test.revoke("middle", &[], "");
    test.write("all.crl", &test.read("root.crl middle.crl"));
    test.expect_both(FULL, "PGSSLCRL=all.crl", Refuses("revocation list"));
}

#[test]
fn a_new_revocation_list_applies_to_the_next_connection() {
    let test = Fixture::with_tls();
    test.revoke("root", &[], "");
    let home = test.home.display();
    let url = test.url(&format!("sslrootcert={home}/root.crt&sslcrl={home}/root.crl"));
    let early = Client::lazy(&url, fencelock::ClientOptions::new()).unwrap();
    test.revoke("root", &["server"], "");
    let error = early.inspect("a").unwrap_err().to_string();
    assert!(error.contains("revoked"), "{error}");
}

#[test]
fn a_login_is_bound_to_a_certificate_that_rsa_pss_has_signed() {
    let mut test = Fixture::with_tls();
    openssl(
        &test.home,
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=rsa -keyout rsa.key -out rsa.crt",
    );
    for (hash, salt) in [("sha256", 32), ("sha384", 48)] {
        let more = format!("-{hash} -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:{salt}");
        test.sign("leaf", "server", "rsa", NAMES, &more);
        test.set_file("ssl_cert_file", "leaf.crt");
        test.expect_both(
            "sslmode=verify-full&sslrootcert=rsa.crt&channel_binding=require",
            "",
            Connects,
        );
    }
}

#[test]
fn a_client_certificate_may_have_version_1() {
    let mut test = Fixture::with_tls();
    test.issue("app", "root", "");
    let named = "sslmode=require&sslcert=app.crt&sslkey=app.key";
    test.expect_both_since(16, &test.url(named), "PGSSLCERTMODE=require", Refuses("sslcertmode"));
    test.set_file("ssl_ca_file", "root.crt");
    test.server.set_hba(&["hostssl all app 127.0.0.1/32 cert"]);
    test.expect_both(named, "", Connects);
    test.expect_both_since(16, &test.url(named), "PGSSLCERTMODE=require", Connects);
    test.expect_both_since(16, &test.url(named), "PGSSLCERTMODE=disable", Refuses("certificate"));
    test.expect_both(&named.replace("app.key", "root.key"), "", Refuses("belongs to it"));
    openssl(&test.home, "pkcs8 -topk8 -nocrypt -in app.key -outform der -out app.pk8");
    test.expect_both(&named.replace("app.key", "app.pk8"), "", Connects);
    test.write(".postgresql/postgresql.key", &test.read("app.key"));
    test.expect_both("", "PGSSLCERT=app.crt", Connects);
    test.write(".postgresql/postgresql.crt", &test.read("app.crt"));
    test.expect_both("", "", Connects);
}
