//! A user whose password is rotated.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lockruntime::{Credentials, LockManager};

use super::{RedisServer, Settings};
use crate::timing;

/// The password of [`Passwords::USER`], in two files of one folder: one for clients, and one from which servers read their users at
/// each start. The user `default` has no password.
#[derive(Clone, Debug)]
pub struct Passwords(PathBuf);

impl Passwords {
    /// The user's name.
    pub const USER: &str = "rotated";
    /// Every password begins with this.
    pub const PREFIX: &str = "secret-word-";

    /// Chooses a first password.
    #[must_use]
    pub fn create(folder: &Path) -> Self {
        let (passwords, first) = (Self::of(folder), random());
        passwords.tell_servers(&[], &[&first]);
        passwords.tell_clients(&first);
        passwords
    }

    /// Those that another process has created.
    #[must_use]
    pub fn of(folder: &Path) -> Self {
        Self(std::path::absolute(folder).expect("the folder has a name"))
    }

    /// Settings of a server that knows the user.
    #[must_use]
    pub fn settings(&self) -> Settings {
        Settings::default().line(&format!(
            "aclfile \"{}\"",
            self.0.join("users.acl").display()
        ))
    }

    /// The file with the current password.
    #[must_use]
    pub fn file(&self) -> PathBuf {
        self.0.join("password")
    }

    /// The current user and password.
    pub fn credentials(&self) -> std::io::Result<Credentials> {
        Ok(Credentials::new(Self::USER, self.current()?))
    }

    fn current(&self) -> std::io::Result<String> {
        Ok(std::fs::read_to_string(self.file())?.trim().to_owned())
    }

    /// Changes the password, and leaves the connections open. With `late`, closes them instead, and clients can read the new password only
    /// that long after the first server has stopped accepting the old one.
    pub fn rotate(&self, servers: &[&RedisServer], late: Option<Duration>) {
        let (old, new) = (self.current().expect("it was created"), random());
        self.tell_servers(servers, &[&old, &new]);
        let Some(late) = late else {
            self.tell_clients(&new);
            return self.tell_servers(servers, &[&new]);
        };
        std::thread::scope(|scope| {
            // on its own thread, so that the gap isn't longer if the servers are slow
            scope.spawn(|| {
                timing::block(late);
                self.tell_clients(&new);
            });
            self.tell_servers(servers, &[&new]);
            Self::disconnect(servers);
        });
    }

    /// Closes all connections of the user.
    pub fn disconnect(servers: &[&RedisServer]) {
        for server in servers {
            server
                .raw()
                .run::<u64>(&["CLIENT", "KILL", "USER", Self::USER]);
        }
    }

    /// Each manager holds a lock through both kinds of rotation, renews it afterwards, and takes another one.
    pub async fn assert_locks_survive(&self, managers: &[LockManager], servers: &[&RedisServer]) {
        let lease = timing::long_lease();
        let mut held = Vec::new();
        for (number, locks) in managers.iter().enumerate() {
            let key = format!("boleto:rotated-{number}");
            let lock = locks.lock(lockruntime::raw(&key)).lease(lease);
            held.push(
                lock.wait(timing::timeout())
                    .acquire()
                    .await
                    .expect("it logs in"),
            );
        }
        for late in [None, Some(timing::millis(100))] {
            self.rotate(servers, late);
            Self::disconnect(servers);
            for (locks, held) in managers.iter().zip(&held) {
                timing::soon("a renewal", held.extend(lease))
                    .await
                    .expect("it is still held");
                let other = locks.lock("boleto:rotated").wait(timing::timeout());
                other.run(async || {}).await.expect("new calls work");
            }
        }
        for held in held {
            held.release().await.expect("it is still held");
        }
    }

    fn tell_servers(&self, servers: &[&RedisServer], passwords: &[&str]) {
        let rules: Vec<_> = passwords.iter().map(|word| format!(">{word}")).collect();
        let users = format!(
            "user default on nopass ~* &* +@all\nuser {} on {} ~* &* +@all\n",
            Self::USER,
            rules.join(" ")
        );
        replace(&self.0.join("users.acl"), &users);
        let mut command = vec!["ACL", "SETUSER", Self::USER, "resetpass"];
        command.extend(rules.iter().map(String::as_str));
        for server in servers {
            server.raw().run::<()>(&command);
        }
    }

    fn tell_clients(&self, password: &str) {
        replace(&self.file(), &format!("{password}\n"));
    }
}

fn random() -> String {
    format!("{}{:016x}", Passwords::PREFIX, rand::random::<u64>())
}

/// In one step, so that nobody reads half of the text.
fn replace(file: &Path, text: &str) {
    let next = file.with_extension("next");
    std::fs::write(&next, text).expect("the folder is writable");
    std::fs::rename(next, file).expect("the folder is writable");
}
