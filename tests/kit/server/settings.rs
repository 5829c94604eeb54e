//! Settings of a server.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use super::Certificates;

/// Whether a server asks its clients for a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificate {
    /// It accepts clients without a certificate.
    Unasked,
    /// It requires a certificate of its own authority.
    Required,
}

/// The role of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    /// Keeps data.
    #[default]
    Data,
    /// Keeps a part of a cluster's data.
    Cluster,
    /// Monitors other servers.
    Sentinel,
}

/// Settings of a server. By default it has no persistence and no password.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    append_only: bool,
    is_undeclared: bool,
    password: Option<String>,
    pub(super) own_clock: bool,
    pub(super) own_disk: bool,
    pub(super) skips_fsync: bool,
    pub(super) role: Role,
    pub(super) tls: Option<ClientCertificate>,
    pub(super) certificates: Option<Arc<Certificates>>,
    pub(super) address: Option<SocketAddr>,
    lines: Vec<String>,
}

impl Settings {
    /// Writes everything to disk before the reply, so that data survives `kill -9`. Such a master
    /// is [declared](super::Raw::declare) at its first start.
    #[must_use]
    pub fn append_only(mut self) -> Self {
        self.append_only = true;
        self
    }

    /// An append-only file with `appendfsync always`, whose `fsync` returns at once on Linux. The file
    /// survives `kill -9` without it, and it can stall for hundreds of milliseconds on a busy disk.
    #[must_use]
    pub fn durable(mut self) -> Self {
        self.skips_fsync = cfg!(target_os = "linux");
        self.append_only()
    }

    /// Nobody declares the server.
    #[must_use]
    pub fn undeclared(mut self) -> Self {
        self.is_undeclared = true;
        self
    }

    pub(super) fn starts_declared(&self) -> bool {
        let is_replica = self.lines.iter().any(|line| line.starts_with("replicaof"));
        self.append_only && !self.is_undeclared && self.role == Role::Data && !is_replica
    }

    /// The default user's password.
    #[must_use]
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self
    }

    /// Gives the server its own wall clock, for [`RedisServer::set_clock_ahead`](super::RedisServer::set_clock_ahead).
    #[must_use]
    pub fn own_clock(mut self) -> Self {
        self.own_clock = true;
        self
    }

    /// Notes what reaches the server's disk, for [`RedisServer::cut_power`](super::RedisServer::cut_power).
    /// It excludes [`own_clock`](Self::own_clock).
    #[must_use]
    pub fn own_disk(mut self) -> Self {
        self.own_disk = true;
        self
    }

    /// Makes the server listen on this loopback address, whose port the test has claimed. Servers
    /// can then share a port, or take over the address of one that has gone.
    #[must_use]
    pub fn at(mut self, address: SocketAddr) -> Self {
        self.address = Some(address);
        self.line(&format!("bind {}", address.ip()))
    }

    /// Makes the server part of a cluster.
    #[must_use]
    pub fn cluster(mut self) -> Self {
        self.role = Role::Cluster;
        self
    }

    /// Makes the server a sentinel.
    #[must_use]
    pub fn sentinel(mut self) -> Self {
        self.role = Role::Sentinel;
        self
    }

    /// A second port for TLS, see [`RedisServer::tls`](super::RedisServer::tls).
    #[must_use]
    pub fn tls(mut self, client: ClientCertificate) -> Self {
        self.tls = Some(client);
        self
    }

    /// A second port for TLS, with certificates that several servers share. They also use TLS for connections between them.
    #[must_use]
    pub fn tls_among(mut self, certificates: &Arc<Certificates>) -> Self {
        self.tls = Some(ClientCertificate::Unasked);
        self.certificates = Some(Arc::clone(certificates));
        self.line("tls-replication yes")
    }

    /// Another line of `redis.conf`, such as `user name on >password ~* +get` or `maxmemory 2mb`.
    #[must_use]
    pub fn line(mut self, line: &str) -> Self {
        self.lines.push(line.to_owned());
        self
    }

    /// The part of a URL before the address, for the default user.
    pub(crate) fn credentials(&self) -> String {
        self.password
            .as_ref()
            .map(|password| format!(":{password}@"))
            .unwrap_or_default()
    }

    pub(crate) fn secret(&self) -> Option<&str> {
        self.password.as_deref()
    }

    pub(crate) fn lines(&self, port: u16, folder: &Path) -> String {
        let folder = folder.display();
        let mut text = format!(
            "bind 127.0.0.1\nport {port}\ndir {folder}\nlogfile {folder}/log\nunixsocket {folder}/socket\ndaemonize no\nsave \"\"\nhz 50\n\
             appendonly {}\nappendfsync always\nauto-aof-rewrite-min-size 2mb\n",
            if self.append_only { "yes" } else { "no" }
        );
        if let Some(password) = &self.password {
            writeln!(text, "requirepass {password}").expect("writing to a string never fails");
        }
        if self.role == Role::Cluster {
            text += "cluster-enabled yes\ncluster-config-file nodes.conf\n";
        }
        for line in &self.lines {
            writeln!(text, "{line}").expect("writing to a string never fails");
        }
        text
    }
}
