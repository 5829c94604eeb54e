//! TLS, passwords that change, and Unix sockets, on a server of their own.

use std::sync::{Arc, LazyLock, Mutex};

use lockruntime::BackendErrorKind::{Permission, Tls};
use lockruntime::{Credentials, LockManager, TlsSettings};
use tests::postgres::{DATABASE, PostgresServer, url};
use tests::server::Certificates;
use tests::{logs, timing};

use super::{LONG, SERVER, assert_says, assert_works, builder, manager, refusal};

const RULES: &str = "
    local     all all                    trust
    hostssl   all encrypted 127.0.0.1/32 trust
    hostnossl all plain     127.0.0.1/32 trust
    hostssl   all client    127.0.0.1/32 cert
    host      all postgres  127.0.0.1/32 trust
    host      all +word     127.0.0.1/32 scram-sha-256
    host      all anyhow    127.0.0.1/32 trust";

/// Its certificate is for `localhost`, and not for its IP address.
static SECURE: LazyLock<(PostgresServer, Certificates)> = LazyLock::new(|| {
    let mut server = PostgresServer::start(&["unix_socket_directories=."]);
    let certificates = Certificates::for_addresses(server.folder(), &[]);
    for (file, name) in [
        ("server.crt", "server.pem"),
        ("server.key", "server.key"),
        ("ca.pem", "ca.pem"),
    ] {
        server.write(file, &certificates.text(name));
    }
    server.write("pg_hba.conf", RULES);
    server.write("postgresql.auto.conf", "ssl = on\nssl_ca_file = 'ca.pem'\n");
    for role in ["encrypted", "plain", "client", "word", "anyhow"] {
        (server.sql(DATABASE)).run(&format!(
            "CREATE ROLE {role} LOGIN IN ROLE app PASSWORD 'secret-0'"
        ));
    }
    server.crash();
    server.restart();
    (server, certificates)
});

fn at(login: &str, host: &str, parameters: &str) -> String {
    let port = SECURE.0.port();
    format!("postgres://{login}@{host}:{port}/{DATABASE}?connections=1&listen=no&{parameters}")
}

fn end_connections(role: &str) {
    let end = format!(
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = '{role}'"
    );
    SECURE.0.sql(DATABASE).run(&end);
}

#[tokio::test]
async fn each_sslmode_encrypts_as_in_libpq() {
    let (server, certificates) = &*SECURE;
    let ca = format!("sslrootcert={}", certificates.file("ca.pem"));
    let client = format!(
        "sslcert={}&sslkey={}",
        certificates.file("client.pem"),
        certificates.file("client.key")
    );
    let cases = [
        (at("anyhow", "127.0.0.1", "sslmode=disable"), "f"),
        (at("anyhow", "127.0.0.1", "sslmode=allow"), "f"),
        (at("encrypted", "127.0.0.1", "sslmode=allow"), "t"),
        (at("anyhow", "127.0.0.1", ""), "t"),
        (at("plain", "127.0.0.1", "sslmode=prefer"), "f"),
        (at("anyhow", "127.0.0.1", "sslmode=require"), "t"),
        (
            at("anyhow", "127.0.0.1", &format!("sslmode=verify-ca&{ca}")),
            "t",
        ),
        (
            at("anyhow", "localhost", &format!("sslmode=verify-full&{ca}")),
            "t",
        ),
        (at("client", "127.0.0.1", &client), "t"),
        (
            at("anyhow", "127.0.0.1", "ssl=true&supa=base-pooler.x"),
            "t",
        ),
        (
            at(
                "anyhow",
                "127.0.0.1",
                "ssl=false&options=-c+search_path%3Dx",
            ),
            "f",
        ),
        (
            at(
                "anyhow",
                "127.0.0.1",
                "sslmode=no-verify&ssl_min_protocol_version=tlsv1.3",
            ),
            "t",
        ),
        (
            at(
                "anyhow",
                "localhost",
                &format!("hostaddr=127.0.0.1&sslmode=verify-full&{ca}"),
            ),
            "t",
        ),
        (
            at(
                "word:secret-0",
                "127.0.0.1",
                "sslmode=require&channel_binding=require",
            ),
            "t",
        ),
        (
            at(
                "anyhow",
                "",
                &format!("sslmode=require&host={}/data", server.folder().display()),
            ),
            "f",
        ),
    ];
    for (number, (url, encrypted)) in cases.iter().enumerate() {
        let locks = manager(&format!("{url}&application_name=case{number}"));
        assert_works(&locks).await;
        let seen = format!(
            "SELECT DISTINCT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = 'case{number}' AND query <> ''"
        );
        assert_eq!(server.sql(DATABASE).run(&seen), [*encrypted], "{url}");
    }
    let settings = TlsSettings::new().ca(certificates.text("ca.pem"));
    assert_works(
        &builder(&at("encrypted", "localhost", ""))
            .tls(settings)
            .build()
            .unwrap(),
    )
    .await;
}

#[tokio::test]
async fn a_server_that_is_not_trusted_is_refused() {
    let (server, certificates) = &*SECURE;
    let folder = server.folder().join("other");
    std::fs::create_dir(&folder).unwrap();
    let [ca, other] = [certificates, &Certificates::new(&folder)]
        .map(|of| format!("sslrootcert={}", of.file("ca.pem")));
    for (url, words) in [
        (
            at("anyhow", "127.0.0.1", &format!("sslmode=verify-full&{ca}")),
            "not valid for name",
        ),
        (
            at("anyhow", "localhost", &format!("sslmode=verify-ca&{other}")),
            "UnknownIssuer",
        ),
        (
            at("anyhow", "localhost", &format!("sslmode=require&{other}")),
            "UnknownIssuer",
        ),
        (at("anyhow", "localhost", &other), "UnknownIssuer"),
        (
            format!("{}&sslmode=require", url(&SERVER.address(), DATABASE)),
            "the server doesn't support TLS",
        ),
        (
            format!("postgres://app@{}/{DATABASE}?ssl=true", SERVER.address()),
            "the server doesn't support TLS",
        ),
    ] {
        assert_says(&refusal(builder(&url)).await, Tls, words);
    }
    let settings = TlsSettings::new().ca(certificates.text("ca.pem"));
    let refused = refusal(builder(&at("anyhow", "127.0.0.1", "")).tls(settings)).await;
    assert_says(&refused, Tls, "not valid for name");

    for (parameters, words) in [
        ("sslmode=verify-ca", "sslrootcert=/path/ca.pem"),
        (
            "sslmode=require&sslrootcert=system",
            "use sslmode=verify-full",
        ),
        (
            "sslmode=disable&sslrootcert=system",
            "use sslmode=verify-full",
        ),
        ("sslrootcert=/no/such.pem", "the sslrootcert file"),
        ("ssl=true&sslmode=disable", "remove one of them"),
        ("sslcert=/a.pem", "both sslcert and sslkey"),
    ] {
        let error = LockManager::from_url(&at("anyhow", "localhost", parameters)).unwrap_err();
        assert!(format!("{error:#}").contains(words), "{error}");
    }
}

/// The findings of a manager that works.
async fn findings(url: &str) -> String {
    let locks = manager(url);
    assert_works(&locks).await;
    let findings = locks.health().await.unwrap().findings;
    findings.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn less_protection_than_the_url_asks_for_is_a_finding() {
    for (role, parameters, expected) in [
        ("plain", "", true),
        ("plain", "sslmode=disable&gssencmode=prefer", false),
        ("anyhow", "", false),
    ] {
        let found = findings(&at(role, "127.0.0.1", parameters)).await;
        let is_plain = found.contains("isn't encrypted");
        assert_eq!(is_plain, expected, "{role} {parameters}: {found}");
    }
}

#[test]
fn gssencmode_require_is_refused() {
    let url = at("anyhow", "127.0.0.1", "gssencmode=require");
    let error = builder(&url).build().unwrap_err().to_string();
    assert!(error.contains("sslmode=verify-full"), "{error}");
}

#[test]
fn the_variables_of_libpq_demand_encryption_and_a_certificate() {
    let ca = SECURE.1.file("ca.pem");
    let verify = ("PGSSLMODE", "verify-full");
    let root = ("PGSSLROOTCERT", &*ca);
    let without_tls = format!("postgres://app@{}/{DATABASE}", SERVER.address());
    let binding = ("PGCHANNELBINDING", "require");
    let anyhow = at("anyhow", "localhost", "");
    let by_address = at("anyhow", "127.0.0.1", "");
    for (url, variables, expected) in [
        (&without_tls, vec![], "ok. 1 passed"),
        (
            &without_tls,
            vec![("PGSSLMODE", "require")],
            "unset PGSSLMODE",
        ),
        (
            &without_tls,
            vec![("PGREQUIRESSL", "10")],
            "check PGREQUIRESSL",
        ),
        (&without_tls, vec![binding], "check PGCHANNELBINDING"),
        (&without_tls, vec![("PGSERVICE", "db")], "PGSERVICE names"),
        (&anyhow, vec![verify], "check PGSSLMODE"),
        (&anyhow, vec![verify, root], "ok. 1 passed"),
        (
            &anyhow,
            vec![verify, root, ("PGSSLCRL", "a")],
            "PGSSLCRL isn't",
        ),
        (&by_address, vec![verify, root], "PGSSLMODE, PGSSLROOTCERT"),
    ] {
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "backend::logins::lock_with_variables",
                "--ignored",
            ])
            .env("URL_WITH_VARIABLES", url)
            .envs(variables.clone())
            .env_remove("RUST_TEST_NOCAPTURE")
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains(expected), "{variables:?}: {printed}");
    }
}

#[tokio::test]
#[ignore = "the test above runs it in a process with other variables"]
async fn lock_with_variables() {
    let url = std::env::var("URL_WITH_VARIABLES");
    let locks = manager(&url.unwrap_or_else(|_| at("anyhow", "localhost", "")));
    locks.lock("variables").run(async || {}).await.unwrap();
}

/// The kernel leads `0.0.0.0` to the loopback address, but the manager takes it for a remote host.
#[tokio::test]
async fn a_fallback_from_tls_advises_sslmode_disable_only_for_a_local_host() {
    for (host, is_advised) in [("127.0.0.1", true), ("0.0.0.0", false)] {
        let found = findings(&at("plain", host, "")).await;
        assert!(found.contains("set sslmode=require"), "{found}");
        assert_eq!(found.contains("sslmode=disable"), is_advised, "{found}");
    }
}

/// Rcgen can't make these certificates. `certificates/make` has made them.
#[tokio::test]
async fn a_certificate_that_psql_takes_encrypts_or_is_refused_with_its_cure() {
    let file = |name: &str| format!("{}/backend/certificates/{name}", env!("CARGO_MANIFEST_DIR"));
    let mut server = PostgresServer::start(&[]);
    server.sql(DATABASE).run("CREATE ROLE word LOGIN IN ROLE app PASSWORD 'secret-0'; CREATE ROLE localhost LOGIN IN ROLE app");
    server.write(
        "pg_hba.conf",
        &format!("hostssl all localhost 127.0.0.1/32 cert\n{RULES}"),
    );
    let port = server.port();
    let at = |login: &str, parameters: &str| {
        format!(
            "postgres://{login}@localhost:{port}/{DATABASE}?connections=1&listen=no&{parameters}"
        )
    };
    let word = |parameters: &str| at("word:secret-0", parameters);
    let mut serve = |certificate: &str, key: &str, version: &str| {
        for (name, of) in [
            ("server.crt", certificate),
            ("server.key", key),
            ("ca.pem", "root.crt"),
        ] {
            server.write(name, &std::fs::read_to_string(file(of)).unwrap());
        }
        let settings =
            format!("ssl = on\nssl_ca_file = 'ca.pem'\nssl_max_protocol_version = '{version}'\n");
        server.write("postgresql.auto.conf", &settings);
        server.crash();
        server.restart();
    };
    let bound = word("channel_binding=require");
    let verified = word(&format!(
        "sslmode=verify-full&sslrootcert={}",
        file("root.crt")
    ));
    let client = |certificate, key| {
        at(
            "localhost",
            &format!("sslcert={}&sslkey={}", file(certificate), file(key)),
        )
    };

    for version in ["TLSv1.3", "TLSv1.2"] {
        serve("version_1.crt", "p256.key", version);
        assert_works(&manager(&bound)).await;
        assert_works(&manager(&client("version_1.crt", "p256.key"))).await;
        assert_says(&refusal(builder(&verified)).await, Tls, "version 1");
    }
    let newest = word("sslmode=require&ssl_min_protocol_version=TLSv1.3");
    assert_says(
        &refusal(builder(&newest)).await,
        Tls,
        "only supports TLS 1.2",
    );

    serve("only_common_name.crt", "p256.key", "TLSv1.3");
    assert_says(
        &refusal(builder(&verified)).await,
        Tls,
        "a Common Name isn't enough",
    );

    serve("pss.crt", "p256.key", "TLSv1.3");
    assert_works(&manager(&bound)).await;

    serve("p521.crt", "p521.key", "TLSv1.3");
    assert_says(
        &refusal(builder(&word("sslmode=require"))).await,
        Tls,
        "P-521",
    );
    let found = findings(&word("")).await;
    assert!(
        found.contains("isn't encrypted") && found.contains("P-521"),
        "{found}"
    );
    let mut warnings = logs::warnings_about(&[&format!("localhost:{port}")]);
    warnings.retain(|line| line.contains("isn't encrypted"));
    assert_eq!(warnings.len(), 1, "{warnings:?}");

    for (url, words) in [
        (client("p521.crt", "p521.key"), "such as P-521"),
        (
            client("p521.crt", "p256.key"),
            "the certificate that matches the key",
        ),
    ] {
        let error = LockManager::from_url(&url).unwrap_err();
        assert!(format!("{error:#}").contains(words), "{error}");
    }
}

#[tokio::test]
async fn a_refused_login_shows_no_password() {
    for (login, parameters, words) in [
        ("word:secret-wrong", "", "password authentication failed"),
        ("word:secret%41", "", "as %25"),
        ("word", "", "password missing"),
        (
            "word:secret-0",
            "sslmode=disable&channel_binding=require",
            "channel binding",
        ),
        ("encrypted:secret-0", "sslmode=disable", "pg_hba.conf"),
    ] {
        assert_says(
            &refusal(builder(&at(login, "127.0.0.1", parameters))).await,
            Permission,
            words,
        );
    }
    let address = SECURE.0.address();
    let outages = [
        logs::outages_of(&address),
        logs::warnings_about(&[&address]),
    ]
    .concat()
    .concat();
    assert!(
        outages.contains("authentication failed") && !outages.contains("secret"),
        "{outages}"
    );
}

#[tokio::test]
async fn a_held_lock_outlives_a_new_password_in_a_file_or_from_a_function() {
    let mut sql = SECURE.0.sql(DATABASE);
    sql.run("CREATE ROLE rotated LOGIN IN ROLE word PASSWORD 'secret-1'");
    let file = SECURE.0.folder().join("password");
    std::fs::write(&file, "secret-1\n").unwrap();
    let of_file = manager(&at(
        "rotated",
        "127.0.0.1",
        &format!("password_file={}", file.display()),
    ));
    let current = Arc::new(Mutex::new("secret-1"));
    let read = Arc::clone(&current);
    let supply = async move || Ok::<_, String>(Credentials::new("rotated", *read.lock().unwrap()));
    let of_function = builder(&at("other", "127.0.0.1", ""))
        .credentials(supply)
        .build()
        .unwrap();
    let guards = [
        of_file.lock("of the file").acquire().await.unwrap(),
        of_function.lock("of the function").acquire().await.unwrap(),
    ];
    sql.run("ALTER ROLE rotated PASSWORD 'secret-2'");
    end_connections("rotated");
    std::fs::write(&file, "secret-2\n").unwrap();
    *current.lock().unwrap() = "secret-2";
    for guard in guards {
        timing::soon("it renews", guard.extend(LONG * 2))
            .await
            .unwrap();
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn connections_move_to_a_new_user_before_the_old_one_is_dropped() {
    let mut sql = SECURE.0.sql(DATABASE);
    for role in ["monday", "tuesday"] {
        sql.run(&format!(
            "CREATE ROLE {role} LOGIN IN ROLE word PASSWORD 'secret-0'"
        ));
    }
    let current = Arc::new(Mutex::new("monday"));
    let read = Arc::clone(&current);
    let supply = async move || {
        let credentials = Credentials::new(*read.lock().unwrap(), "secret-0");
        Ok::<_, String>(credentials.valid_for(timing::millis(2_000)))
    };
    let locks = builder(&at("", "127.0.0.1", ""))
        .credentials(supply)
        .build()
        .unwrap();
    let guard = locks.lock("of two users").acquire().await.unwrap();
    *current.lock().unwrap() = "tuesday";
    let moves = async {
        while sql.value::<u32>("SELECT count(*) FROM pg_stat_activity WHERE usename = 'monday'") > 0
        {
            assert_works(&locks).await;
            timing::pass(timing::millis(50)).await;
        }
    };
    timing::soon("the old user has no connection", moves).await;
    sql.run("DROP ROLE monday");
    guard.release().await.unwrap();
}
