//! A matrix of chains that `openssl` makes. Clients of Redis and PostgreSQL must reach the verdict
//! of `openssl verify` on each, in a real handshake. The other stores share Redis's settings.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod lab;

use self::lab::Expected::{SameAsOpenssl, Stricter};
use self::lab::{Cert, HOST, Lab, P_256};

const CA: &str = "basicConstraints=critical,CA:TRUE";
const NAME: &str = "subjectAltName=DNS:db.shop.test";
const SUBJECT: &str = "/O=Shop/CN=db.shop.test";
const EXPIRED: &str = "-startdate~20200101000000Z -enddate~20210101000000Z";
const EARLY: &str = "-startdate~20900101000000Z -enddate~20910101000000Z";

/// What may be added to any certificate. Some of it is a flaw only in a CA, or only in a server.
const VARIATIONS: [&str; 20] = [
    "",
    EXPIRED,
    EARLY,
    "keyUsage=critical,keyCertSign,cRLSign",
    "keyUsage=digitalSignature",
    "keyUsage=keyEncipherment,keyCertSign",
    "extendedKeyUsage=serverAuth,clientAuth",
    "extendedKeyUsage=clientAuth",
    "extendedKeyUsage=anyExtendedKeyUsage",
    "nsCertType=server",
    "nsCertType=client",
    "1.2.3.4=ASN1:NULL",
    "1.2.3.4=critical,ASN1:NULL",
    "certificatePolicies=critical,1.2.3.4",
    "crlDistributionPoints=URI:http://ca.shop.test/ca.crl",
    "subjectKeyIdentifier=critical,hash",
    "keyUsage=DER:0500",
    "crlDistributionPoints=DER:0500",
    "proxyCertInfo=language:id-ppl-anyLanguage",
    "-sha384",
];

impl Lab {
    fn root(&self, recipe: &str) -> Cert {
        self.issue("root", "/O=Shop/CN=root", None, recipe)
    }

    /// A certificate for a CA, whose key and common name are `name`.
    fn ca(&self, name: &str, issuer: &Cert, recipe: &str) -> Cert {
        self.issue(name, &format!("/O=Shop/CN={name}"), Some(issuer), recipe)
    }

    fn server(&self, issuer: &Cert, recipe: &str) -> Cert {
        self.issue("server", SUBJECT, Some(issuer), recipe)
    }

    /// A server's certificate of each kind: usual, of version 1, and marked as a CA.
    fn servers(&self, issuer: &Cert) -> [Cert; 3] {
        [NAME, "", &format!("{NAME} {CA}")].map(|recipe| self.server(issuer, recipe))
    }
}

/// Recipes for a CA, with and without flaws.
fn ca_recipes() -> Vec<String> {
    let others = [
        "",
        "basicConstraints=CA:FALSE",
        "basicConstraints=CA:FALSE keyUsage=keyCertSign",
        "keyUsage=keyCertSign",
        "subjectKeyIdentifier=hash",
        "basicConstraints=CA:TRUE,pathlen:0",
        "basicConstraints=CA:TRUE,pathlen:1",
    ];
    VARIATIONS
        .map(|more| format!("{CA} {more}"))
        .into_iter()
        .chain(others.map(Into::into))
        .collect()
}

#[test]
fn variations_of_a_root() {
    let lab = Lab::new();
    let root = lab.root(CA);
    let middle = lab.ca("middle", &root, CA);
    let direct = lab.servers(&root);
    let indirect = lab.servers(&middle);
    for recipe in ca_recipes() {
        let root = lab.root(&recipe);
        lab.compare(&[&root], &[], &direct);
        lab.compare(&[&root], &[&middle], &indirect[..2]);
    }
    lab.finish();
}

#[test]
fn variations_of_an_intermediate_ca() {
    let lab = Lab::new();
    let root = lab.root(CA);
    let middle = lab.ca("middle", &root, CA);
    let lower = lab.ca("lower", &middle, CA);
    let servers = lab.servers(&middle);
    let below_lower = [lab.server(&lower, "")];
    for recipe in ca_recipes() {
        let middle = lab.ca("middle", &root, &recipe);
        lab.compare(&[&root], &[&middle], &servers);
        lab.compare(&[&middle], &[], &servers[..1]);
        lab.compare(&[&root], &[&middle, &lower], &below_lower);
    }
    lab.finish();
}

#[test]
fn variations_of_a_server_certificate() {
    let lab = Lab::new();
    let root = lab.root(CA);
    for kind in [NAME, "", CA] {
        let recipes = VARIATIONS.map(|more| format!("{kind} {more}"));
        lab.compare(&[&root], &[], &recipes.map(|recipe| lab.server(&root, &recipe)));
    }
    // OpenSSL overlooks a malformed extension in a server's certificate that is itself trusted.
    for more in VARIATIONS.into_iter().filter(|more| !more.contains("DER:")) {
        let own = [lab.issue("server", SUBJECT, None, more)];
        lab.compare(&[&own[0]], &[], &own);
    }
    lab.finish();
}

#[test]
fn the_usual_recipes_are_accepted() {
    let lab = Lab::new();
    let stranger = lab.issue("stranger", "/CN=stranger", None, CA);
    for (key, kind) in [
        ("p256", P_256),
        ("p384", "ec -pkeyopt ec_paramgen_curve:P-384"),
        ("rsa", "rsa:2048"),
        ("ed", "ed25519"),
    ] {
        lab.key(key, kind);
        let root = lab.make(key, &format!("req -x509 -key {key}.key -subj /CN=root"));
        let request = format!("req -x509 -key {key}.key -subj {SUBJECT}");
        let signed = format!("{request} -CA {} -CAkey {key}.key", root.file);
        let servers = [
            lab.make(key, &signed),
            lab.make(key, &format!("{signed} -addext {NAME}")),
            lab.issue(key, SUBJECT, Some(&root), ""),
        ];
        lab.compare(&[&root], &[], &servers);
        lab.compare(&[&stranger], &[&root], &servers);
        let own = [lab.make(key, &request)];
        lab.compare(&[&own[0]], &[], &own);
    }
    lab.finish();
}

#[test]
fn the_choice_among_issuers() {
    let lab = Lab::new();
    let root = lab.root(CA);
    let expired_root = lab.root(&format!("{CA} {EXPIRED}"));
    let namesake = lab.issue("namesake", "/O=Shop/CN=root", None, CA);
    let respelled = lab.issue("root", "/O=SHOP/CN=Root", None, CA);
    let other = lab.issue("other", "/CN=other", None, CA);
    let crossed_root = lab.ca("root", &other, CA);
    let middle = lab.ca("middle", &root, CA);
    let expired_middle = lab.ca("middle", &root, &format!("{CA} {EXPIRED}"));
    let crossed_middle = lab.ca("middle", &other, CA);
    let forged_middle = lab.ca("middle", &namesake, &format!("{CA} authorityKeyIdentifier=none"));
    let servers = &lab.servers(&middle)[..2];
    let chains: [(&[&Cert], &[&Cert]); 21] = [
        (&[&root], &[]),
        (&[&root], &[&root, &other, &middle]),
        (&[&other], &[&middle, &root]),
        (&[&root, &middle], &[]),
        (&[&namesake], &[&middle]),
        (&[&namesake, &root], &[&middle]),
        (&[&respelled], &[&middle]),
        (&[&expired_root, &root], &[&middle]),
        (&[&other], &[&middle, &crossed_root]),
        (&[&other], &[&middle, &root, &crossed_root]),
        (&[&other, &expired_root], &[&middle, &crossed_root]),
        (&[&crossed_root], &[&middle]),
        (&[&root], &[&middle, &crossed_root]),
        (&[&root], &[&expired_middle, &middle]),
        (&[&root, &expired_middle], &[&middle]),
        (&[&root], &[&middle, &crossed_middle]),
        (&[&root], &[&crossed_middle, &middle]),
        (&[&root], &[&forged_middle]),
        (&[&servers[0]], &[]),
        (&[&servers[0]], &[&middle, &root]),
        (&[&servers[0]], &[&expired_middle]),
    ];
    for (trusted, sent) in chains {
        lab.compare(trusted, sent, servers);
    }
    let direct = [NAME, "", "authorityKeyIdentifier=keyid,issuer:always"];
    let direct = direct.map(|recipe| lab.server(&root, recipe));
    for trusted in [&[&namesake, &root][..], &[&root, &namesake], &[&namesake], &[&lab.root(CA)]] {
        lab.compare(trusted, &[], &direct);
    }
    // A root signs its own next key, which does not count for the path's length.
    let short = lab.root(&format!("{CA},pathlen:0"));
    let next = lab.issue("next", "/O=Shop/CN=root", Some(&short), CA);
    lab.compare(&[&short], &[&next], &lab.servers(&next));
    // The server has the same subject as its CA.
    let twin = lab.issue("twin", SUBJECT, None, CA);
    lab.compare(&[&twin], &[], &lab.servers(&twin));
    lab.finish();
}

#[test]
fn name_constraints() {
    let lab = Lab::new();
    let root = lab.root(CA);
    let middle = lab.ca("middle", &root, CA);
    let mut servers = lab.servers(&middle).to_vec();
    servers.extend(
        [
            (SUBJECT, "subjectAltName=DNS:db.shop.test,DNS:db.bank.test"),
            (SUBJECT, "subjectAltName=IP:10.0.0.1"),
            (SUBJECT, "subjectAltName=email:a@mail.bank.test,dirName:bank"),
            ("/O=Shop/CN=db.bank.test", NAME),
            ("/O=Shop/CN=db.shop.test/CN=db.bank.test", ""),
            ("/O=Bank/CN=db.shop.test/emailAddress=a@shop.test", ""),
        ]
        .map(|(subject, recipe)| lab.issue("server", subject, Some(&middle), recipe)),
    );
    for constraint in [
        "permitted;DNS:shop.test",
        "permitted;DNS:.bank.test",
        "excluded;DNS:shop.test",
        "excluded;DNS:bank.test",
        "permitted;IP:192.168.0.0/255.255.0.0",
        "permitted;dirName:shop",
        "excluded;dirName:bank",
        "permitted;email:.bank.test",
        "excluded;email:a@shop.test",
    ] {
        let recipe = format!("{CA} nameConstraints=critical,{constraint}");
        let limited = lab.ca("middle", &root, &recipe);
        lab.compare(&[&root], &[&limited], &servers);
        lab.compare(&[&lab.root(&recipe)], &[&middle], &servers[..2]);
    }
    let limited = lab.root(&format!("{CA} nameConstraints=permitted;IP:10.0.0.0/255.0.0.0"));
    for host in ["10.0.0.1", "127.0.0.1"] {
        let named = lab.server(&root, &format!("subjectAltName=IP:{host}"));
        lab.compare_for(host, SameAsOpenssl, &[&limited], &[], &[named]);
    }
    let outside = ["", CA].map(|recipe| lab.issue("server", "/CN=127.0.0.1", Some(&root), recipe));
    lab.compare_for("127.0.0.1", SameAsOpenssl, &[&limited], &[], &outside);
    lab.finish();
}

#[test]
fn wildcards_and_addresses() {
    let lab = Lab::new();
    let root = lab.root(CA);
    let mut servers = Vec::new();
    for name in [HOST, "DB.Shop.test", "*.shop.test", "*.test", "*.*.test", "db.*.test", "*"] {
        servers.push(lab.issue("server", &format!("/CN={name}"), Some(&root), ""));
        servers.push(lab.server(&root, &format!("subjectAltName=DNS:{name}")));
    }
    for names in ["IP:127.0.0.1", "IP:::1", "DNS:127.0.0.1", "email:a@shop.test"] {
        servers.push(lab.server(&root, &format!("subjectAltName={names}")));
    }
    for host in [HOST, "shop.test", "a.db.shop.test", "127.0.0.1", "::1"] {
        lab.compare_for(host, SameAsOpenssl, &[&root], &[], &servers);
    }
    lab.finish();
}

#[test]
fn a_name_may_end_with_a_dot() {
    const DOTTED_HOST: &str = "db.shop.test.";
    let lab = Lab::new();
    let root = lab.root(CA);
    let mut servers = Vec::new();
    for name in [DOTTED_HOST, "db.bank.test.", "db.shop.test..", "*.test.", "."] {
        servers.push(lab.server(&root, &format!("subjectAltName=DNS:{name}")));
        servers.push(lab.issue("server", &format!("/CN={name}"), Some(&root), ""));
    }
    lab.compare_for(DOTTED_HOST, SameAsOpenssl, &[&root], &[], &servers);
    // The dot does not take a name past a CA's constraints.
    let limited = |constraint| lab.root(&format!("{CA} nameConstraints={constraint}"));
    let permitting = limited("permitted;DNS:bank.test");
    let excluding = limited("excluded;DNS:shop.test");
    lab.compare_for(DOTTED_HOST, SameAsOpenssl, &[&permitting], &[], &servers[..1]);
    lab.compare_for(DOTTED_HOST, Stricter("constraints"), &[&permitting], &[], &servers[1..2]);
    lab.compare_for(DOTTED_HOST, Stricter("rejected"), &[&excluding], &[], &servers[..2]);
    lab.finish();
}

#[test]
fn the_settings_of_a_trusted_certificate() {
    let lab = Lab::new();
    let root = lab.root(CA);
    let middle = lab.ca("middle", &root, CA);
    let server = [lab.server(&middle, NAME)];
    for settings in [
        "",
        "-setalias shop",
        "-addtrust serverAuth",
        "-addtrust anyExtendedKeyUsage -addreject clientAuth -setalias shop",
        "-addtrust clientAuth",
        "-addreject serverAuth",
        "-addtrust serverAuth -addreject anyExtendedKeyUsage",
    ] {
        let mark =
            |ca: &Cert| lab.make(&ca.key, &format!("x509 -in {} -trustout {settings}", ca.file));
        let marked_middle = mark(&middle);
        lab.compare(&[&mark(&root)], &[&middle], &server);
        lab.compare(&[&marked_middle], &[], &server);
        lab.compare(&[&root, &marked_middle], &[&middle], &server);
    }
    lab.finish();
}

#[test]
fn where_fencelock_is_stricter_and_what_errors_say() {
    let lab = Lab::new();
    // Nothing verifies a root's own signature.
    let root = lab.root(&format!("{CA} -sha1"));
    lab.compare(&[&root], &[], &lab.servers(&root));
    let weak = ["-sha1", &format!("{NAME} -sha1")].map(|recipe| lab.server(&root, recipe));
    lab.compare_for(HOST, Stricter("sign with SHA-256 or SHA-384"), &[&root], &[], &weak);
    // Only aws-lc-rs has P-521.
    let p521 = if cfg!(feature = "ring") {
        Stricter("algorithm that fencelock lacks")
    } else {
        SameAsOpenssl
    };
    for (key, kind, expected) in [
        ("short", "rsa:1024", Stricter("fewer than 2048 bits")),
        ("p521", "ec -pkeyopt ec_paramgen_curve:P-521", p521),
    ] {
        lab.key(key, kind);
        let ca = lab.ca(key, &root, CA);
        lab.compare_for(HOST, expected, &[&root], &[&ca], &lab.servers(&ca));
    }
    let limited = lab.root(&format!("{CA} nameConstraints=permitted;DNS:shop.test"));
    let bare = [lab.issue("server", "/CN=db", Some(&root), "")];
    lab.compare_for("db", Stricter("name constraints"), &[&limited], &[], &bare);
    let mut cas = vec![lab.ca("0", &root, CA)];
    for number in 1..6 {
        cas.push(lab.ca(&number.to_string(), &cas[number - 1], CA));
    }
    let sent: Vec<_> = cas.iter().collect();
    lab.compare(&[&root], &sent, &lab.servers(&cas[4]));
    lab.compare_for(HOST, Stricter("more than 7"), &[&root], &sent, &lab.servers(&cas[5]));

    let server = [lab.server(&cas[0], NAME)];
    for (recipe, words) in [
        (&*format!("{CA} {EXPIRED}"), "its CA \"CN=root,O=Shop\" has expired"),
        ("basicConstraints=CA:FALSE", "may not sign others"),
        (&format!("{CA},pathlen:0"), "pathlen"),
        (&format!("{CA} extendedKeyUsage=clientAuth"), "not meant for servers"),
        (&format!("{CA} 1.2.3.4=critical,ASN1:NULL"), "the extension 1.2.3.4"),
    ] {
        let root = lab.root(recipe);
        lab.compare(&[&root], &sent[..1], &server);
        let error = lab.refusal(&root, &sent[..1], &server[0]);
        assert!(error.contains(words), "{recipe}: {error}");
    }
    lab.finish();
}
