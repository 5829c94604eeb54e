//! Passwords of sentinels and servers, TLS, and users with exactly the documented rights.

use std::sync::Arc;

use lockruntime::{Finding, LockError, LockManager};
use tests::server::{Certificates, Folder, Settings, documented_rights, manager_builder};
use tests::timing;
use tests::topology::{Cluster, MASTER, Sentinel, Topology};
use tests::wire::{APP, ENVIRONMENT};

const KEY: &str = "boleto:rights";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_and_servers_have_passwords_of_their_own() {
    let rights = documented_rights(APP, ENVIRONMENT).join(" ");
    let data = Settings::default()
        .password("data")
        .line("masterauth data")
        .line(&format!("user locks on >word {rights} +role"));
    let watching = Settings::default()
        .password("watch")
        .line("user reader on >reader resetchannels +sentinel +subscribe &+switch-master &+selected-slave")
        .line("sentinel sentinel-pass watch");
    let about = format!("auth-pass {MASTER} data");
    let topology = Sentinel::with(&data, &watching, &[&about])
        .as_user("locks:word@", "&sentinel_password=watch");
    let locks = topology.manager();
    let guard = locks.lock(KEY).acquire().await.unwrap();
    guard.release().await.unwrap();
    let health = locks.health().await.unwrap();
    let unchecked = |finding: &Finding| matches!(finding, Finding::Unchecked { .. });
    assert!(health.findings.iter().all(unchecked), "{health:?}");
    let url = topology.url_in(ENVIRONMENT);
    let own_user = url.replace("password=watch", "password=reader&sentinel_user=reader");
    let locks = manager_builder(&own_user).build().unwrap();
    let guard = locks.lock(KEY).acquire().await.unwrap();
    guard.release().await.unwrap();
    // a wrong password causes an error that says which one is wrong, without showing it
    for (right, wrong, names) in [
        (
            "sentinel_password=watch",
            "sentinel_password=secret",
            "sentinel_password",
        ),
        (
            "locks:word@",
            "locks:secret@",
            "authentication failed or permission denied",
        ),
    ] {
        let locks = manager_builder(&url.replace(right, wrong)).build().unwrap();
        let error = locks.lock(KEY).try_acquire().await.map(drop).unwrap_err();
        assert!(
            matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission),
            "{error:?}"
        );
        let text = format!("{error:#}");
        assert!(text.contains(names) && !text.contains("secret"), "{text}");
    }
    let unknown = manager_builder(&url.replace(MASTER, "another"))
        .build()
        .unwrap();
    let error = unknown.lock(KEY).try_acquire().await.map(drop).unwrap_err();
    assert!(
        format!("{error:#}").contains("don't monitor a master with this name"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_has_users_and_says_what_is_missing() {
    let rights = documented_rights(APP, ENVIRONMENT).join(" ");
    let least = rights.replace(" +hset", "");
    let settings = Settings::default()
        .line(&format!(
            "user locks on >word {rights} +cluster|slots +asking"
        ))
        .line(&format!("user few on >word {least} +cluster|slots +asking"))
        .line(&format!(
            "user deaf on >word {} +cluster|slots",
            rights.replace(" +subscribe", "")
        ));
    let cluster = Cluster::with(&settings).as_user("locks:word@");
    let locks = cluster.manager();
    for number in 0..20 {
        let guard = locks
            .lock(lockruntime::raw(format!("{KEY}:{number}")))
            .acquire()
            .await
            .unwrap();
        guard.release().await.unwrap();
    }
    let health = locks.health().await.unwrap();
    assert!(health.is_sound(), "{health:?}");
    let cluster = cluster.as_user("few:word@");
    let locks = cluster.manager();
    let error = locks.lock(KEY).try_acquire().await.map(drop).unwrap_err();
    assert!(format!("{error:#}").contains("+hset"), "{error}");
    let cluster = cluster.as_user("deaf:word@");
    let locks = cluster.manager();
    let guard = locks.lock(KEY).acquire().await.unwrap();
    guard.release().await.unwrap();
    timing::until_async("it is found", || async {
        let health = locks.health().await.unwrap();
        health
            .findings
            .iter()
            .any(|finding| matches!(finding, Finding::NoHandoffMessages { .. }))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_servers_and_clients_speak_tls() {
    let folder = Folder::new("tls");
    let certificates = Arc::new(Certificates::new(folder.path()));
    let ca = format!("&tls_ca={}", certificates.file("ca.pem"));
    let settings = Settings::default().tls_among(&certificates);
    let topology = Sentinel::with(&settings, &settings, &[]).as_user("", &ca);
    assert!(topology.place().starts_with("rediss+sentinel://"));
    lives_on(&topology.manager()).await;
    // clients don't trust another authority
    let distrusting = manager_builder(&topology.url_in(ENVIRONMENT).replace(&ca, ""));
    let error = distrusting.build().unwrap().lock(KEY).try_acquire().await;
    assert!(error.is_err());

    // with the usual second, the servers of a busy machine replace their 30 connections faster than TLS opens them
    let cluster =
        Cluster::with_node_timeout(&settings.line("tls-cluster yes"), timing::millis(5_000));
    let url = format!("{}{ca}", cluster.url_in(ENVIRONMENT));
    assert!(url.starts_with("rediss+cluster://"));
    let locks = manager_builder(&url).wait(timing::long_wait());
    lives_on(&locks.build().unwrap()).await;
}

/// Acquires, renews and releases locks on all servers.
async fn lives_on(locks: &LockManager) {
    let mut guards = Vec::new();
    for number in 0..12 {
        guards.push(
            locks
                .lock(lockruntime::raw(format!("{KEY}:{number}")))
                .acquire()
                .await
                .unwrap(),
        );
    }
    timing::pass(timing::lease() * 3 / 2).await;
    for guard in guards {
        assert!(guard.is_held());
        guard.release().await.unwrap();
    }
}
