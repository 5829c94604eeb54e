//! TLS connections to real servers, with and without a client certificate, and with invalid certificates.

use std::sync::Arc;
use std::time::Duration;

use lockruntime::{BackendErrorKind, LockError, LockManager, TlsSettings};
use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::server::{Certificates, ClientCertificate, Folder, Settings, manager_builder};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, logs, tidy, timing};

use super::{contend, until_connections};

fn url(address: &str, rest: &str) -> String {
    format!("rediss://{address}?app={APP}&env={ENVIRONMENT}{rest}")
}

fn settings(certificates: &Certificates) -> TlsSettings {
    TlsSettings::new().ca(certificates.text("ca.pem"))
}

/// Uses a private CA and a client certificate: as files in the URL with RESP3, and as text in the builder with RESP2.
#[tokio::test(flavor = "multi_thread")]
async fn both_sides_show_certificates() {
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Required));
    let (address, certificates) = server.tls();
    let files = format!(
        "&tls_ca={}&tls_cert={}&tls_key={}",
        certificates.file("ca.pem"),
        certificates.file("client.pem"),
        certificates.file("client.key"),
    );
    // no direct connections, because the test counts connections
    let by_files = manager_builder(&url(&address, &files))
        .direct(false)
        .build()
        .unwrap();
    let by_text = manager_builder(&url(&address, "&protocol=2"))
        .tls(settings(certificates).client(
            certificates.text("client.pem"),
            certificates.text("client.key"),
        ))
        .direct(false)
        .build()
        .unwrap();
    contend([&by_files, &by_text], "boleto:tls-mutual").await;
    assert!(by_files.health().await.unwrap().is_sound());
    until_connections(&server.raw(), 3).await;
    tidy::end(&server, "boleto:tls-mutual", timing::lease(), 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_as_good_as_an_address() {
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Unasked));
    let (address, certificates) = server.tls();
    let named = address.replace("127.0.0.1", "localhost");
    let locks = manager_builder(&url(&named, ""))
        .tls(settings(certificates))
        .build()
        .unwrap();
    locks
        .lock("boleto:tls-name")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    tidy::end(&server, "boleto:tls-name", timing::lease(), 0).await;
}

/// Makes one call in each mode. Each call must fail with a TLS error, and must not report the lock as busy.
async fn refused(locks: &LockManager, words: &str) {
    for mode in ["reject", "queue"] {
        let lock = locks.lock("boleto:tls");
        let error = match mode {
            "reject" => lock.try_acquire().await.unwrap_err(),
            _ => timing::soon("it gives up", lock.acquire())
                .await
                .unwrap_err(),
        };
        let LockError::Backend { source, .. } = &error else {
            panic!("{error:?}")
        };
        let message = source.to_string();
        assert_eq!(source.kind(), BackendErrorKind::Tls, "{message}");
        assert!(
            message.contains("TLS") && message.contains(words),
            "{message}"
        );
        assert!(!error.is_busy() && !error.is_safe_to_retry());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_bad_certificate_is_named() {
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Required));
    let (address, certificates) = server.tls();
    let folder = Folder::new("strangers");
    let strangers = Certificates::new(folder.path());
    let own = |tls: TlsSettings| {
        tls.client(
            certificates.text("client.pem"),
            certificates.text("client.key"),
        )
    };
    let build = |url: &str, tls| manager_builder(url).tls(tls).build().unwrap();
    // the server's certificate is from another CA
    refused(
        &build(&url(&address, ""), own(settings(&strangers))),
        "UnknownIssuer",
    )
    .await;
    // the system's root certificates don't include that CA either
    if let Ok(locks) = manager_builder(&url(&address, "")).build() {
        refused(&locks, "UnknownIssuer").await;
    }
    // the certificate is for other names
    let server_2 = RedisServer::with(
        Settings::default()
            .tls(ClientCertificate::Unasked)
            .line("bind 127.0.0.1 127.0.0.2"),
    );
    let (address_2, certificates_2) = server_2.tls();
    let elsewhere = address_2.replace("127.0.0.1", "127.0.0.2");
    refused(
        &build(&url(&elsewhere, ""), settings(certificates_2)),
        "not valid for name",
    )
    .await;
    // no client certificate, then a client certificate from another CA
    refused(
        &build(&url(&address, ""), settings(certificates)),
        "client certificate",
    )
    .await;
    let stranger =
        settings(certificates).client(strangers.text("client.pem"), strangers.text("client.key"));
    refused(&build(&url(&address, ""), stranger), "client certificate").await;
    // a port without TLS waits for more input and never replies
    let plain = build(&url(&server.address(), ""), own(settings(certificates)));
    let error = plain.lock("boleto:tls").try_acquire().await.unwrap_err();
    assert!(
        format!("{error:#}").contains("that TLS is enabled"),
        "{error}"
    );
    assert!(matches!(error, LockError::Backend { .. }), "{error:?}");
    assert_eq!(logs::panics(), Vec::<String>::new());
}

/// Creates a certificate like `openssl req -x509 -subj /CN=redis` does: a CA without a subject alternative name. `days` gives the start and
/// end of its validity, relative to today.
fn self_signed(folder: &Folder, days: [i64; 2]) -> (String, String) {
    let mut server = rcgen::CertificateParams::new(Vec::new()).unwrap();
    server.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let day = |days: i64| {
        let today = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400;
        let date = rcgen::date_time_ymd(1970, 1, 1);
        date + Duration::from_secs(today.checked_add_signed(days).unwrap() * 86_400)
    };
    (server.not_before, server.not_after) = (day(days[0]), day(days[1]));
    let key = rcgen::KeyPair::generate().unwrap();
    let text = server.self_signed(&key).unwrap().pem();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    (
        file("own.pem", &text),
        file("own.key", &key.serialize_pem()),
    )
}

/// A self-signed certificate is trusted if it is configured as the CA. A different or expired certificate is rejected.
#[tokio::test(flavor = "multi_thread")]
async fn a_self_signed_certificate_is_trusted_as_its_own_ca() {
    let (folder, other) = (Folder::new("self-signed"), Folder::new("another"));
    for (days, words) in [([-1, 30], None), ([-30, -1], Some("xpired"))] {
        let (certificate, key) = self_signed(&folder, days);
        let settings = Settings::default().tls(ClientCertificate::Unasked);
        let own = format!("tls-cert-file {certificate}\ntls-key-file {key}");
        let server = RedisServer::with(settings.line(&own));
        let (address, _) = server.tls();
        let build = |ca: &str| {
            let url = url(&address, &format!("&tls_ca={ca}"));
            manager_builder(&url).build().unwrap()
        };
        if let Some(words) = words {
            refused(&build(&certificate), words).await;
            continue;
        }
        let locks = build(&certificate);
        let guard = locks.lock("boleto:own").try_acquire().await.unwrap();
        guard.release().await.unwrap();
        refused(&build(&self_signed(&other, days).0), "certificate").await;
        tidy::end(&server, "boleto:own", timing::lease(), 0).await;
    }
    // other clients skip the verification with this
    let error = LockManager::from_url("rediss://127.0.0.1:1/#insecure").unwrap_err();
    assert!(format!("{error:#}").contains("tls_ca="), "{error}");
}

/// Mistakes that can be detected without a server are reported when the manager is built.
#[test]
fn what_is_no_certificate_is_refused_at_once() {
    let folder = Folder::new("certificates");
    let made = Certificates::new(folder.path());
    let wrong = |tls: TlsSettings| {
        let error = manager_builder(&url("127.0.0.1:1", ""))
            .tls(tls)
            .build()
            .unwrap_err();
        format!("{error:#}")
    };
    assert!(wrong(TlsSettings::new().ca("nothing")).contains("BEGIN CERTIFICATE"));
    assert!(
        wrong(settings(&made).client(made.text("client.pem"), "nothing")).contains("client key")
    );
    let mismatch = settings(&made).client(made.text("client.pem"), made.text("server.key"));
    assert!(wrong(mismatch).contains("with its key"));
    let plain = manager_builder("redis://127.0.0.1:1")
        .tls(settings(&made))
        .build()
        .unwrap_err();
    assert!(format!("{plain:#}").contains("rediss://"), "{plain}");
}

/// A certificate manager replaces the files while the program runs.
#[tokio::test(flavor = "multi_thread")]
async fn certificate_files_are_read_anew() {
    let folders = ["old", "new", "used"].map(Folder::new);
    let [old, new, used] = folders.each_ref().map(|it| Certificates::new(it.path()));
    let settings = Settings::default().tls(ClientCertificate::Required);
    let server =
        RedisServer::with(settings.line(&format!("tls-ca-cert-file {}", old.file("ca.pem"))));
    let (address, own) = server.tls();
    let install =
        |from: &Certificates, name| std::fs::write(used.file(name), from.text(name)).unwrap();
    install(&old, "client.pem");
    install(&old, "client.key");
    let (certificate, key) = (used.file("client.pem"), used.file("client.key"));
    let files = format!(
        "&tls_ca={}&tls_cert={certificate}&tls_key={key}",
        own.file("ca.pem")
    );
    let locks = manager_builder(&url(&address, &files)).build().unwrap();
    let held = locks.lock("boleto:tls-held").lease(timing::long_lease());
    let held = held.wait(timing::timeout()).acquire().await.unwrap();
    let raw = server.raw();
    let reconnect = async || {
        raw.run::<()>(&["CLIENT", "KILL", "SKIPME", "yes"]);
        let other = locks.lock("boleto:tls-other").wait(timing::timeout());
        other.run(async || {}).await.unwrap();
    };
    // the new certificate doesn't fit the old key, so the old pair stays in use
    install(&new, "client.pem");
    reconnect().await;
    install(&new, "client.key");
    raw.run::<()>(&["CONFIG", "SET", "tls-ca-cert-file", &new.file("ca.pem")]);
    reconnect().await;
    held.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pem_from_an_environment_variable_works() {
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Required));
    let (address, certificates) = server.tls();
    for line_break in ["\\n", "\\r\\n", " "] {
        let text = |name| format!("\"{}\"", certificates.text(name).replace('\n', line_break));
        let tls = TlsSettings::new().ca(text("ca.pem"));
        let builder = manager_builder(&url(&address, ""));
        let builder = builder.tls(tls.client(text("client.pem"), text("client.key")));
        let locks = builder.build().unwrap();
        let call = locks.lock("boleto:pem").wait(timing::timeout());
        call.run(async || {}).await.unwrap();
    }
    // what is cut off is refused in words, without its bytes
    let cut = |name| certificates.text(name)[..100].to_owned();
    let key = settings(certificates).client(certificates.text("client.pem"), cut("client.key"));
    for tls in [TlsSettings::new().ca(cut("ca.pem")), key] {
        let error = manager_builder(&url(&address, "")).tls(tls).build();
        let message = format!("{:#}", error.unwrap_err());
        assert!(
            message.contains("-----END") && !message.contains(char::is_numeric),
            "{message}"
        );
    }
}

/// Like a cluster of Azure, whose certificate has only the host name.
#[tokio::test(flavor = "multi_thread")]
async fn servers_that_announce_addresses_are_checked_against_the_name_in_the_url() {
    let folder = Folder::new("by-name");
    let certificates = Arc::new(Certificates::for_addresses(folder.path(), &[]));
    let announces = "tls-cluster yes\ncluster-announce-ip 127.0.0.1";
    let server = super::one_shard(Settings::default().tls_among(&certificates).line(announces));
    let manager = |host: &str| {
        let url = url(&format!("{host}:{}", server.port_among()), "");
        let builder = manager_builder(&url.replace("rediss:", "rediss+cluster:"));
        builder.tls(settings(&certificates)).build().unwrap()
    };
    let named = manager("localhost");
    let call = named.lock("boleto:by-name").wait(timing::timeout());
    call.run(async || {}).await.unwrap();
    let unnamed = manager("127.0.0.1");
    let call = unnamed.lock("boleto:by-name").wait(timing::timeout());
    let error = call.acquire().await.unwrap_err();
    assert!(
        format!("{error:#}").contains("not valid for name"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_only_accepts_tls_is_told_to_announce_its_tls_port() {
    let server = super::one_shard(Settings::default().tls(ClientCertificate::Unasked));
    let raw = server.raw();
    // From 7.2 on, a TLS client always gets the TLS port. The set-up below needs at least 7.0.
    let info: String = raw.run(&["INFO", "server"]);
    if !info.contains("redis_version:7.0.") {
        return;
    }
    raw.run::<()>(&["CONFIG", "SET", "port", "0"]);
    // A running node only updates the port that it announces when this setting changes.
    for port in ["1", "0"] {
        raw.run::<()>(&["CONFIG", "SET", "cluster-announce-port", port]);
    }
    let (address, certificates) = server.tls();
    let url = url(&address, "").replace("rediss:", "rediss+cluster:");
    let builder = manager_builder(&url).tls(settings(certificates));
    let locks = builder.build().unwrap();
    timing::until_async("the error names the setting", async || {
        let error = locks.lock("boleto:only-tls").try_acquire().await;
        let error = format!("{:#}", error.unwrap_err());
        let steps = ["tls-cluster yes", "restart", "CLUSTER MEET"];
        steps.iter().all(|step| error.contains(step))
    })
    .await;
}

/// New processes make one call in reject mode each, half of them with a client certificate. All get their lock.
#[tokio::test]
async fn the_first_call_of_a_process_waits_for_the_handshake() {
    let register = Register::start();
    for certificate in [ClientCertificate::Unasked, ClientCertificate::Required] {
        let server = RedisServer::with(Settings::default().tls(certificate));
        let (address, certificates) = server.tls();
        let mut setup = Setup::new(&server, &register);
        setup.url = format!(
            "rediss://{address}?app={APP}&env={ENVIRONMENT}&tls_ca={}&tls_cert={}&tls_key={}",
            certificates.file("ca.pem"),
            certificates.file("client.pem"),
            certificates.file("client.key"),
        );
        for call in 0..timing::times(5, 50) {
            let mut holder = Holder::start(env!("CARGO_BIN_EXE_holder"), &setup);
            let id = format!("first-call-{call}");
            holder.call("cold", &id, Api::Reject, Body::For(timing::micros(1)));
            assert_eq!(holder.returned("cold"), "", "call {call}, {certificate:?}");
            holder.quit();
        }
        tidy::end(&server, "boleto:first-call", timing::lease(), 0).await;
    }
}
