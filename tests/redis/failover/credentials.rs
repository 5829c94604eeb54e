//! Passwords that are rotated, with sentinels and in a cluster.

use tests::server::{Folder, Passwords};
use tests::timing;
use tests::topology::{Cluster, Sentinel, Topology};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_lock_survives_a_rotation_in_a_cluster() {
    let folder = Folder::new("passwords");
    let passwords = Passwords::create(folder.path());
    let cluster = Cluster::with(&passwords.settings());
    let supplied = passwords.clone();
    let builder = cluster
        .builder()
        .credentials(async move || supplied.credentials());
    let servers: Vec<_> = cluster.servers().iter().collect();
    passwords
        .assert_locks_survive(&[builder.build().unwrap()], &servers)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_and_sentinels_have_passwords_of_their_own_that_change() {
    let folders = ["servers", "sentinels"].map(Folder::new);
    let [passwords, of_sentinels] = folders.each_ref().map(|it| Passwords::create(it.path()));

    let topology = Sentinel::with(&passwords.settings(), &of_sentinels.settings(), &[]);
    let (one, other) = (passwords.clone(), of_sentinels.clone());
    let builder = topology
        .builder()
        .credentials(async move || one.credentials());
    let builder = builder.sentinel_credentials(async move || other.credentials());
    let managers = [builder.build().unwrap()];
    let servers: Vec<_> = topology.servers().iter().collect();
    passwords.assert_locks_survive(&managers, &servers).await;

    let sentinels: Vec<_> = topology.sentinels.iter().collect();
    of_sentinels.rotate(&sentinels, Some(timing::tick()));
    for sentinel in &sentinels {
        let raw = sentinel.raw();
        let listens = || {
            raw.run::<String>(&["CLIENT", "LIST", "TYPE", "pubsub"])
                .contains(Passwords::USER)
        };
        timing::until("the manager listens again", timing::timeout(), listens).await;
    }
}
