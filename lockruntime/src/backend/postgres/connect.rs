//! Finds the primary among the URL's hosts, with the credentials of the moment, and checks that it can hold locks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::ChannelBinding;

use super::activity::{self, STILL_HANGS, STILL_WORKING, Silent};
use super::connection::Connection;
use super::failure::{ONLY_PRIMARY, USE_PRIMARY, at};
use super::lineage::Home;
use super::login::{CHECK_PROXY, Refusal, Server};
use super::tls;
use super::url::Location;
use crate::backend::patience;
use crate::error::{BackendError, BackendErrorKind as Kind, ConfigError};
use crate::health::Finding;
use crate::net::credentials::{CredentialsSource, NoCredentials, Supplied, Supplier};
use crate::net::tls::TlsSettings;
use crate::os::clock;
use crate::os::mutex::lock;
use crate::os::resolver::Resolver;

const GREETING: &str = "
    SELECT current_user::text AS role, current_setting('server_version_num')::bigint AS version,
           current_setting('transaction_read_only')::boolean AS read_only, current_setting('transaction_isolation') AS isolation";
/// Other databases that report a version of PostgreSQL, by a part of `version()`. The algorithm relies on PostgreSQL's own snapshots,
/// advisory locks and `ctid`.
const LOOKALIKES: [(&str, &str); 2] = [("-YB-", "YugabyteDB"), ("CockroachDB", "CockroachDB")];
const READ_COMMITTED: &str = r"-c default_transaction_isolation=read\ committed";
/// A late answer to a lookup must outlast the pause between attempts, which is up to 5 s for the
/// listener, and the attempts at the URL's other hosts.
const LATE_ANSWER_LIFE: Duration = Duration::from_secs(6);
const LONGEST_ANSWER_LIFE: Duration = Duration::from_secs(60);

/// What a connection is for.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// `replaces`: the comment in the statements of the connection before it.
    Requests {
        replaces: Option<&'a str>,
    },
    /// It replaces this silent connection, unless the server works on its statement.
    Spare {
        of: Silent<'a>,
        round_trip: Duration,
        /// Set when a primary or its pooler has accepted the login, until the server has answered.
        has_logged_in: &'a AtomicBool,
    },
    Other,
}

pub(super) struct Connector {
    pub(super) servers: Vec<Server>,
    name: String,
    login: Config,
    supplier: Option<Arc<Supplier>>,
    pub(super) timeout: Duration,
    /// The server's default isolation level is wrong, and a parameter of the login corrects it. Poolers refuse that parameter.
    sets_isolation: AtomicBool,
    /// The address and the user of the latest connection.
    current: Mutex<(String, Option<String>)>,
    pub(super) home: Home,
}

impl Connector {
    pub(super) fn new(
        location: &Location,
        function: Option<&CredentialsSource>,
        certificates: Option<&TlsSettings>,
    ) -> Result<Self, ConfigError> {
        let is_fixed = location.login.get_password().is_some();
        let file = ("password_file", location.password_file.as_deref());
        let source = CredentialsSource::only(is_fixed, file, function)?;
        let (wishes, trust) = tls::trust(&location.tls, certificates)?;
        let mut login = location.login.clone();
        if wishes.channel_binding {
            login.channel_binding(ChannelBinding::Require);
        }
        let hosts = location.hosts.iter().cloned();
        let other_hosts = hosts.clone().skip(1).map(|_| location.connect_timeout);
        let answer_life = LONGEST_ANSWER_LIFE.min(LATE_ANSWER_LIFE + other_hosts.sum::<Duration>());
        let resolver = || Resolver::new(location.connect_timeout, answer_life);
        let servers =
            hosts.map(|host| Server::new(host, wishes.clone(), trust.as_ref(), resolver()));
        let servers: Vec<_> = servers.collect::<Result<_, _>>()?;
        Ok(Self {
            name: Vec::from_iter(servers.iter().map(Server::address)).join(","),
            servers,
            login,
            supplier: source.map(Supplier::new),
            timeout: location.connect_timeout,
            sets_isolation: AtomicBool::new(false),
            current: Mutex::default(),
            home: Home::default(),
        })
    }

    /// The addresses, without user and password.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Without a name in the URL, the server takes that of the user. This doesn't, because the
    /// user may be a mistyped password.
    pub(super) fn database(&self) -> Option<&str> {
        self.login.get_dbname()
    }

    /// The error that the lookup of a host's name is keeping the manager from connecting.
    pub(super) fn find_slow_lookup(&self) -> Option<BackendError> {
        self.servers.iter().find_map(|server| {
            let lookup = server.find_slow_lookup()?;
            Some(server.error(Kind::Unreachable, &lookup.to_string()))
        })
    }

    pub(super) fn has_one_host(&self) -> bool {
        self.servers.len() == 1
    }

    /// The address of the latest connection.
    pub(super) fn current_address(&self) -> String {
        lock(&self.current).0.clone()
    }

    /// The next connection tries the current host last.
    pub(super) fn prefer_next_host(&self) {
        let current = &mut lock(&self.current).0;
        let addresses = self.servers.iter().map(Server::address);
        *current = addresses
            .skip_while(|address| address != current)
            .nth(1)
            .unwrap_or_default();
    }

    /// Whether no later connection has found another primary, or has logged in as another user.
    /// A connection that was opened before the manager had a home may also be on the wrong primary.
    pub(super) fn is_current(&self, connection: &Connection) -> bool {
        let (address, user) = &*lock(&self.current);
        *address == connection.peer.address
            && *user == connection.user
            && self
                .home
                .find_objection(address, connection.lineage)
                .is_none()
    }

    /// Whether the credentials name another user by now. A new password doesn't affect an open connection, but an old user may be dropped.
    pub(super) fn has_other_user(&self, connection: &Connection) -> bool {
        let latest = self
            .supplier
            .as_ref()
            .and_then(|supplier| supplier.latest());
        latest.is_some_and(|latest| latest.credentials.user != connection.user)
    }

    pub(super) fn credentials_finding(&self) -> Option<Finding> {
        self.supplier.as_ref()?.finding()
    }

    pub(super) async fn keep_credentials_fresh(&self) {
        if let Some(supplier) = &self.supplier {
            supplier.keep_fresh(&self.name).await;
        }
    }

    /// Tries each host once, beginning with the one that worked last.
    pub(super) async fn connect(&self, purpose: Purpose<'_>) -> Result<Connection, BackendError> {
        let last = self.current_address();
        let first = self
            .servers
            .iter()
            .position(|server| server.address() == last);
        let (before, after) = self.servers.split_at(first.unwrap_or(0));
        let mut errors = Vec::new();
        for server in after.iter().chain(before) {
            match self.with_credentials(server, purpose).await {
                Ok(connection) => {
                    *lock(&self.current) = (server.address(), connection.user.clone());
                    return Ok(connection);
                }
                Err(error) => errors.push(error),
            }
        }
        // replicas and servers that are down are normal in a list of hosts
        let kinds = errors.iter().map(BackendError::kind);
        let kind = kinds.min_by_key(|kind| (*kind == Kind::ReadOnly, *kind == Kind::Unreachable));
        let messages: Vec<_> = errors.iter().map(BackendError::to_string).collect();
        Err(BackendError::new(
            kind.unwrap_or(Kind::Unreachable),
            messages.join("; "),
        ))
    }

    /// Only logs in, whatever the server is. This changes neither which host the pool prefers, nor
    /// what is known of the credentials. The caller limits the time, because after
    /// `connect_timeout`, a silent host would look like a stopped one.
    pub(super) async fn log_in_aside(&self, server: &Server) -> Result<Connection, BackendError> {
        let none = |NoCredentials(kind, reason)| server.error(kind, &reason);
        let supplied = match &self.supplier {
            Some(supplier) => Some(supplier.get().await.map_err(none)?),
            None => None,
        };
        let login = self.build_login(supplied.as_deref());
        server.log_in(&login).await.map_err(|refusal| refusal.error)
    }

    async fn with_credentials(
        &self,
        server: &Server,
        purpose: Purpose<'_>,
    ) -> Result<Connection, BackendError> {
        let Some(supplier) = &self.supplier else {
            return self
                .in_time(server, None, purpose)
                .await
                .map_err(|refusal| refusal.error);
        };
        let none = |NoCredentials(kind, reason)| server.error(kind, &reason);
        let mut supplied = supplier.get().await.map_err(none)?;
        let mut outcome = self.in_time(server, Some(&supplied), purpose).await;
        if outcome.as_ref().is_err_and(|refusal| refusal.of_login) {
            let newer = supplier.instead_of(&supplied).await.map_err(none)?;
            if !newer.credentials.is_same(&supplied.credentials) {
                supplied = newer;
                outcome = self.in_time(server, Some(&supplied), purpose).await;
            }
        }
        match outcome {
            Ok(mut connection) => {
                supplier.accepted();
                connection.user.clone_from(&supplied.credentials.user);
                Ok(connection)
            }
            Err(Refusal {
                error,
                of_login: true,
                ..
            }) => {
                let NoCredentials(kind, reason) = supplier.refused(&error.to_string());
                Err(BackendError::new(kind, reason))
            }
            Err(refusal) => Err(refusal.error),
        }
    }

    fn build_login(&self, supplied: Option<&Supplied>) -> Config {
        let mut login = self.login.clone();
        if let Some(Supplied { credentials, .. }) = supplied {
            login.password(&credentials.password);
            if let Some(user) = &credentials.user {
                login.user(user);
            }
        }
        login
    }

    async fn in_time(
        &self,
        server: &Server,
        supplied: Option<&Supplied>,
        purpose: Purpose<'_>,
    ) -> Result<Connection, Refusal> {
        let login = self.build_login(supplied);
        let opened = clock::within(self.timeout, self.open(server, &login, purpose)).await;
        opened.unwrap_or_else(|| {
            let cause = match server.find_slow_lookup() {
                Some(lookup) => format!(": {lookup}"),
                None => format!("; {CHECK_PROXY}{}", server.advise_on_local_proxy()),
            };
            let message = format!(
                "timed out after {:?} while connecting (connect_timeout){cause}",
                self.timeout
            );
            Err(server.error(Kind::Unreachable, &message).into())
        })
    }

    async fn open(
        &self,
        server: &Server,
        login: &Config,
        purpose: Purpose<'_>,
    ) -> Result<Connection, Refusal> {
        if let Purpose::Other = purpose {
            return Ok(self.greet(server, login, purpose).await?.0);
        }
        let mut corrected = login.clone();
        corrected.options(format!(
            "{} {READ_COMMITTED}",
            login.get_options().unwrap_or_default()
        ));
        let is_known = self.sets_isolation.load(Ordering::Relaxed);
        let (mut connection, level) = self
            .greet(server, if is_known { &corrected } else { login }, purpose)
            .await?;
        if let Some(level) = level {
            let advice = connection.peer.isolation_advice();
            drop(connection);
            connection = match self.greet(server, &corrected, purpose).await {
                Ok((connection, None)) => connection,
                Err(refusal) if refusal.error.kind().is_transient() => return Err(refusal),
                Ok(_) | Err(_) => {
                    let message = format!("the isolation level is {level}; {advice}");
                    return Err(server.error(Kind::Unsupported, &message).into());
                }
            };
            self.sets_isolation.store(true, Ordering::Relaxed);
        }
        if self.old_one_works(&mut connection, purpose).await? {
            // This spare has been answered, so no pooler keeps counting it.
            if let Purpose::Spare { has_logged_in, .. } = purpose {
                has_logged_in.store(false, Ordering::Relaxed);
            }
            return Err(server.error(Kind::NotReady, STILL_HANGS).into());
        }
        Ok(connection)
    }

    /// Whether the server still works on the last statement of the connection that this one
    /// replaces (invariant 7).
    async fn old_one_works(
        &self,
        connection: &mut Connection,
        purpose: Purpose<'_>,
    ) -> Result<bool, BackendError> {
        let mut ask = async |tag, seconds| {
            let arguments = activity::arguments(tag, seconds);
            let rows = connection.query(STILL_WORKING, &arguments).await;
            activity::read(rows.map_err(Into::into))
        };
        Ok(match purpose {
            // The statement of a broken connection may take a moment to notice that.
            Purpose::Requests {
                replaces: Some(tag),
            } => ask(tag, 1).await? == Some(true),
            Purpose::Spare { of, .. } => of.may_be_working(ask(of.tag, 0).await?),
            Purpose::Requests { replaces: None } | Purpose::Other => false,
        })
    }

    /// What the server calls itself. Empty if the role may not ask. The same statement finds out
    /// whether a pooler is in between.
    async fn product(&self, connection: &mut Connection) -> Result<String, BackendError> {
        let sql = "SELECT version(), pg_backend_pid()";
        match connection.row(sql, &[], self.timeout).await {
            Err(error) if !error.kind().is_transient() => Ok(String::new()),
            Err(error) => Err(error),
            Ok(row) => {
                // A lookalike may return another type.
                if let Ok(id) = row.get("pg_backend_pid") {
                    connection.compare_process(id);
                }
                row.get("version")
            }
        }
    }

    /// A connection to a primary, and its isolation level if that is wrong.
    async fn greet(
        &self,
        server: &Server,
        login: &Config,
        purpose: Purpose<'_>,
    ) -> Result<(Connection, Option<String>), Refusal> {
        let note_login = |is_accepted| {
            if let Purpose::Spare { has_logged_in, .. } = purpose {
                has_logged_in.store(is_accepted, Ordering::Relaxed);
            }
        };
        let mut connection = if let Purpose::Spare { round_trip, .. } = purpose {
            // The attempts only compete until one has logged in, because a pooler counts that one.
            patience::open_spare(|| server.log_in(login), round_trip).await?
        } else {
            server.log_in(login).await?
        };
        note_login(true);
        let refuse = |kind, message: &str| {
            note_login(false);
            Err(at(&server.address(), kind, message).into())
        };
        let product = self.product(&mut connection).await?;
        let row = connection.row(GREETING, &[], self.timeout).await?;
        if let Some((_, name)) = LOOKALIKES.iter().find(|(part, _)| product.contains(part)) {
            let message = format!(
                "the server is {name}, where locks aren't safe; use PostgreSQL itself, or another \
                 backend"
            );
            return refuse(Kind::Unsupported, &message);
        } else if row.number("version")? < 140_000 {
            return refuse(
                Kind::Unsupported,
                "the server is too old; locks need PostgreSQL 14 or later",
            );
        } else if row.get("read_only")? {
            // After an upgrade, the home may have returned as a standby of the new cluster.
            if self.home.is_at(&server.address())
                && let Some(lineage) = connection.ask_lineage(self.timeout).await?
            {
                self.home.note_answer(&server.address(), lineage);
            }
            return refuse(
                Kind::ReadOnly,
                &format!("the server is read-only; {USE_PRIMARY}; {ONLY_PRIMARY}"),
            );
        }
        if !self.has_one_host() {
            let address = server.address();
            connection.lineage = connection.ask_lineage(self.timeout).await?;
            if let Some(objection) = self.home.find_objection(&address, connection.lineage) {
                return refuse(Kind::NotReady, &objection);
            }
            if let Some(lineage) = connection.lineage {
                self.home.note_answer(&address, lineage);
            }
        }
        connection.peer.role = row.get("role")?;
        let level: String = row.get("isolation")?;
        let is_wrong = !matches!(&*level, "read committed" | "read uncommitted");
        Ok((connection, is_wrong.then_some(level)))
    }
}
