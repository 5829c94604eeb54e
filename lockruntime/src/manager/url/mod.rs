//! Parses lock URLs.

pub(super) mod typed;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use url::Url;

use crate::backend::Backend;
use crate::backend::memory::MemoryBackend;
#[cfg(feature = "quorum")]
use crate::backend::quorum::QuorumBackend;
#[cfg(feature = "quorum")]
use crate::backend::redis::RedisBackend;
#[cfg(feature = "redis")]
use crate::backend::redis::Servers;
#[cfg(feature = "redis")]
use crate::credentials::CredentialsSource;
use crate::error::ConfigError;
#[cfg(feature = "tls")]
use crate::tls::{TlsFiles, TlsSettings};

/// A parsed lock URL.
pub(crate) struct Location {
    /// The URL of the first host, without the query parameters that have a field below.
    url: Url,
    /// The other hosts.
    others: Vec<Url>,
    kind: Kind,
    pub(crate) app: Option<String>,
    pub(crate) environment: Option<String>,
    protocol: Protocol,
    /// Whether to subscribe to handoff messages. Otherwise waiters find their lock with the next heartbeat.
    subscribe: bool,
    tls: TlsParameters,
    /// Where the servers' password comes from, if it can change.
    pub(crate) changing: Changing,
    sentinel: Login,
    pub(crate) sentinel_changing: Changing,
    confirm_replicas: Option<usize>,
}

/// How the hosts belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    /// A single host.
    One,
    /// Independent masters of a quorum.
    Quorum,
    /// Sentinels that know the master with this name.
    Sentinels(String),
    /// Some of the servers of a cluster.
    Cluster,
}

/// User and password for the sentinels.
#[derive(Default)]
struct Login {
    user: Option<String>,
    password: Option<String>,
}

/// The sources of a password that can change. At most one may be given.
#[derive(Default)]
pub(crate) struct Changing {
    file: Option<String>,
    #[cfg(feature = "redis")]
    pub(crate) function: Option<CredentialsSource>,
}

#[cfg(feature = "redis")]
impl Changing {
    /// `parameter` names the file. `is_fixed`: the URL contains a password too.
    fn source(
        &self,
        parameter: &str,
        is_fixed: bool,
    ) -> Result<Option<CredentialsSource>, ConfigError> {
        let twice = |one: &str, other: &str| {
            Err(ConfigError::new(format!(
                "the password is given twice, by {one} and by {other}; remove one of them"
            )))
        };
        match (&self.file, &self.function) {
            (Some(_), Some(function)) => twice(parameter, &function.name),
            (Some(_), None) if is_fixed => twice("the lock URL", parameter),
            (None, Some(function)) if is_fixed => twice("the lock URL", &function.name),
            (Some(path), None) => CredentialsSource::file(parameter, path)
                .map(Some)
                .map_err(ConfigError::new),
            (None, function) => Ok(function.clone()),
        }
    }
}

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Protocol {
    Resp2,
    /// Handoff messages arrive on the connection that also carries requests.
    #[default]
    Resp3,
}

/// Files with certificates and keys.
#[derive(Debug, Default)]
struct TlsParameters {
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

const SCHEMES: &str = "memory://, redis://host:6379, rediss://host:6379, redis+unix:///path/redis.sock, \
                       redis+sentinel://host:26379,host:26379,host:26379/mymaster, redis+cluster://host:6379,host:6379 or \
                       redlock://host:6379,host:6379,host:6379";

/// Schemes for several hosts, the scheme of each single host, and how the hosts belong together.
static OF_SEVERAL: [(&str, &str, Kind); 6] = [
    ("redlock", "redis", Kind::Quorum),
    ("rediss+redlock", "rediss", Kind::Quorum),
    ("redis+sentinel", "redis", Kind::Sentinels(String::new())),
    ("rediss+sentinel", "rediss", Kind::Sentinels(String::new())),
    ("redis+cluster", "redis", Kind::Cluster),
    ("rediss+cluster", "rediss", Kind::Cluster),
];

/// All query parameters. Each URL allows some of them.
const PARAMETERS: [&str; 15] = [
    "app",
    "confirm_replicas",
    "db",
    "env",
    "pass",
    "password_file",
    "protocol",
    "sentinel_password",
    "sentinel_password_file",
    "sentinel_user",
    "subscribe",
    "tls_ca",
    "tls_cert",
    "tls_key",
    "user",
];

const SENTINEL_PORT: u16 = 26_379;

impl fmt::Debug for Location {
    /// The output leaves out the URL, because the URL may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Location")
            .field("scheme", &self.url.scheme())
            .field("app", &self.app)
            .field("environment", &self.environment)
            .finish_non_exhaustive()
    }
}

impl Location {
    pub(crate) fn parse(text: &str) -> Result<Self, ConfigError> {
        let text = typed::clean_url(text)?;
        let text = &*unambiguous(&text)?;
        let (kind, first, others) = split(text);
        let others = others.iter().map(|url| read(url));
        let mut location = Self {
            url: read(&first)?,
            others: others.collect::<Result<_, _>>()?,
            kind,
            app: None,
            environment: None,
            protocol: Protocol::default(),
            subscribe: true,
            tls: TlsParameters::default(),
            changing: Changing::default(),
            sentinel_changing: Changing::default(),
            sentinel: Login::default(),
            confirm_replicas: None,
        };
        let database = location.take_query()?;
        let urls = std::iter::once(&mut location.url).chain(&mut location.others);
        location.kind = placed(location.kind, urls, database)?;
        Ok(location)
    }

    /// Moves the query's parameters to their fields. Returns the database of a sentinel URL.
    fn take_query(&mut self) -> Result<Option<u32>, ConfigError> {
        let (url, kind) = (&mut self.url, &self.kind);
        let remote = ["redis", "rediss", "redis+unix"].contains(&url.scheme());
        let of_sentinels = matches!(kind, Kind::Sentinels(_));
        let (mut database, mut rest) = (None, Vec::new());
        for (name, value) in url.query_pairs().into_owned() {
            match &*name {
                // shells write an unset variable like this
                name if value.is_empty() && PARAMETERS.contains(&name) => {}
                "app" => self.app = Some(value),
                "env" => self.environment = Some(value),
                "protocol" if remote && value == "2" => self.protocol = Protocol::Resp2,
                "protocol" if remote && value == "3" => self.protocol = Protocol::Resp3,
                "protocol" if remote => {
                    return Err(ConfigError::new(
                        "the lock URL's protocol is 2 or 3 (RESP2 or RESP3)",
                    ));
                }
                "subscribe" if remote && value == "yes" => self.subscribe = true,
                "subscribe" if remote && value == "no" => self.subscribe = false,
                "subscribe" if remote => {
                    return Err(ConfigError::new("the lock URL's subscribe is yes or no"));
                }
                "tls_ca" | "tls_cert" | "tls_key" if remote && url.scheme() != "rediss" => {
                    return Err(ConfigError::new(format!(
                        "the lock URL's {name} is for TLS; write rediss://"
                    )));
                }
                "sentinel_user" if of_sentinels => self.sentinel.user = Some(value),
                "sentinel_password" if of_sentinels => self.sentinel.password = Some(value),
                "sentinel_password_file" if of_sentinels => {
                    self.sentinel_changing.file = Some(value)
                }
                "password_file" if remote => self.changing.file = Some(value),
                "db" if of_sentinels => database = Some(number(&value, "db")?),
                "confirm_replicas" if remote && *kind != Kind::Quorum => {
                    self.confirm_replicas = Some(number(&value, "confirm_replicas")?);
                }
                "tls_ca" if remote => self.tls.ca = Some(value),
                "tls_cert" if remote => self.tls.certificate = Some(value),
                "tls_key" if remote => self.tls.key = Some(value),
                _ => rest.push((name, value)),
            }
        }
        // don't show it: a password with an `&` continues here
        let secret =
            self.sentinel.password.is_some() || rest.iter().any(|(name, _)| name == "pass");
        url.set_query(None);
        for (name, value) in rest {
            let known = url.scheme() == "redis+unix" && ["db", "user", "pass"].contains(&&*name);
            if !known {
                return Err(unknown(url.scheme(), kind, &name, secret));
            }
            url.query_pairs_mut().append_pair(&name, &value);
        }
        Ok(database)
    }

    /// Sets how many replicas must confirm a grant.
    pub(crate) fn confirmed_by(&mut self, replicas: usize) -> Result<(), ConfigError> {
        if self.url.scheme() == "memory" || self.kind == Kind::Quorum {
            return Err(ConfigError::new(
                "confirm_replicas is for one Redis with replicas, Sentinel and Cluster; memory and a quorum have none",
            ));
        }
        self.confirm_replicas = Some(replicas);
        Ok(())
    }

    pub(crate) fn backend(&self) -> Result<Arc<dyn Backend>, ConfigError> {
        match self.url.scheme() {
            "memory" => Ok(Arc::new(MemoryBackend::new())),
            #[cfg(feature = "redis")]
            "redis" | "redis+unix" => self.of_servers(self.servers(self.hosts())?),
            #[cfg(not(feature = "redis"))]
            scheme @ ("redis" | "redis+unix") => Err(without(scheme, "redis")),
            #[cfg(feature = "tls")]
            "rediss" => {
                let files = self.tls.files()?;
                self.tls_backend(files.read()?, Some(files).filter(|_| self.tls.any()))
            }
            #[cfg(not(feature = "tls"))]
            "rediss" => {
                // report the missing feature even if a file can't be read
                Err(ConfigError::new(
                    "rediss:// needs lockruntime's feature `tls`, which is switched off; without TLS write redis://",
                ))
            }
            scheme => Err(ConfigError::new(format!(
                "{scheme}:// is not a lock URL; write {SCHEMES}"
            ))),
        }
    }

    #[cfg(feature = "redis")]
    fn hosts(&self) -> impl Iterator<Item = &Url> {
        std::iter::once(&self.url).chain(&self.others)
    }

    #[cfg(feature = "redis")]
    fn servers<'a>(&self, urls: impl IntoIterator<Item = &'a Url>) -> Result<Servers, ConfigError> {
        let mut query = self.url.query_pairs();
        let is_fixed = self.url.password().is_some() || query.any(|(name, _)| name == "pass");
        let credentials = self.changing.source("password_file", is_fixed)?;
        if self.sentinel_changing.function.is_some() && !matches!(self.kind, Kind::Sentinels(_)) {
            return Err(ConfigError::new(
                "sentinel_credentials needs a redis+sentinel:// URL",
            ));
        }
        Servers::new(urls, self.protocol.into(), credentials)
    }

    /// Creates the backend for these servers.
    #[cfg(feature = "redis")]
    fn of_servers(&self, mut servers: Servers) -> Result<Arc<dyn Backend>, ConfigError> {
        servers.subscribe = self.subscribe;
        servers.replicas = self.confirm_replicas.filter(|replicas| *replicas > 0);
        match &self.kind {
            Kind::One => {
                let server = servers.apart()?.pop();
                Ok(Arc::new(server.ok_or_else(|| {
                    ConfigError::new(format!("the lock URL has no host; write {SCHEMES}"))
                })?))
            }
            #[cfg(feature = "quorum")]
            Kind::Quorum => {
                let nodes = servers.apart()?.into_iter().map(RedisBackend::into_node);
                Ok(Arc::new(QuorumBackend::of(nodes.collect())?))
            }
            #[cfg(not(feature = "quorum"))]
            Kind::Quorum => Err(without("redlock", "quorum")),
            #[cfg(feature = "sentinel")]
            Kind::Sentinels(master) => {
                let Login { user, password } = &self.sentinel;
                let source = (self.sentinel_changing)
                    .source("sentinel_password_file", password.is_some())?;
                let backend =
                    servers.master(master, user.as_deref(), password.as_deref(), source)?;
                Ok(Arc::new(backend))
            }
            #[cfg(not(feature = "sentinel"))]
            Kind::Sentinels(_) => Err(without("redis+sentinel", "sentinel")),
            #[cfg(feature = "cluster")]
            Kind::Cluster => Ok(Arc::new(servers.cluster()?)),
            #[cfg(not(feature = "cluster"))]
            Kind::Cluster => Err(without("redis+cluster", "cluster")),
        }
    }

    /// Creates the backend with certificates that don't come from the URL's files.
    #[cfg(feature = "tls")]
    pub(crate) fn backend_with(&self, tls: TlsSettings) -> Result<Arc<dyn Backend>, ConfigError> {
        if self.url.scheme() != "rediss" {
            return Err(ConfigError::new(
                "certificates for TLS were given, and the URL is without it; write rediss://",
            ));
        }
        if self.tls.any() {
            return Err(ConfigError::new(
                "give certificates in the URL or in the builder, not in both",
            ));
        }
        self.tls_backend(tls, None)
    }

    #[cfg(feature = "tls")]
    fn tls_backend(
        &self,
        tls: TlsSettings,
        files: Option<TlsFiles>,
    ) -> Result<Arc<dyn Backend>, ConfigError> {
        // the client library gets `redis://`, because this crate does the TLS handshake itself
        let plain = self
            .hosts()
            .map(|url| read(&url.as_str().replacen("rediss", "redis", 1)));
        let plain = plain.collect::<Result<Vec<_>, _>>()?;
        self.of_servers(self.servers(&plain)?.over_tls(tls, files)?)
    }
}

#[cfg(not(all(feature = "cluster", feature = "quorum", feature = "sentinel")))]
fn without(scheme: &str, feature: &str) -> ConfigError {
    ConfigError::new(format!(
        "{scheme}:// needs lockruntime's feature `{feature}`, which is switched off"
    ))
}

fn number<T: std::str::FromStr>(value: &str, name: &str) -> Result<T, ConfigError> {
    let number = value.parse().ok();
    number.ok_or_else(|| ConfigError::new(format!("the lock URL's {name} is a number")))
}

/// Removes the master's name from the path of sentinel URLs.
fn placed<'a>(
    kind: Kind,
    urls: impl Iterator<Item = &'a mut Url>,
    database: Option<u32>,
) -> Result<Kind, ConfigError> {
    match kind {
        Kind::Sentinels(_) => {
            let mut master = String::new();
            for url in urls {
                if master.is_empty() {
                    master = url.path().trim_matches('/').to_owned();
                }
                url.set_path(&database.map_or_else(String::new, |number| number.to_string()));
                if url.port().is_none() && url.set_port(Some(SENTINEL_PORT)).is_err() {
                    return Err(ConfigError::new(
                        "the lock URL has no host between its commas",
                    ));
                }
            }
            // don't show it: with an `@` or a comma it may be the rest of a password that contains a slash
            if master.is_empty() || master.contains(['/', '%', '@', ',']) {
                return Err(ConfigError::new(
                    "the lock URL names no master; write redis+sentinel://host:26379,host:26379/mymaster",
                ));
            }
            Ok(Kind::Sentinels(master))
        }
        Kind::One | Kind::Quorum | Kind::Cluster => Ok(kind),
    }
}

/// Prepares the text for a URL parser. Rejects a password with an unescaped `#` or `/`, because the parser would cut it there and look up
/// the first part as the host.
fn unambiguous(text: &str) -> Result<Cow<'_, str>, ConfigError> {
    let ambiguous = |what: &str| {
        Err(ConfigError::new(format!(
            "the lock URL has {what}; in a user, a password or a parameter write # as %23, / as %2F, ? as %3F, @ as %40"
        )))
    };
    if text.ends_with("#insecure") {
        return Err(ConfigError::new(
            "the lock URL ends with #insecure, and certificates are always checked; to trust the server's own certificate, give its file: \
             rediss://host:6380?tls_ca=/path/server.pem",
        ));
    }
    if text.contains('#') {
        return ambiguous("a #");
    }
    if text.contains(char::is_control) {
        return ambiguous("a line break or another control character");
    }
    let Some((scheme, rest)) = text.split_once("://") else {
        return Err(ConfigError::new(format!(
            "the lock URL has no scheme; write {SCHEMES}"
        )));
    };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, place) = rest.split_at(end);
    if scheme == "redis+unix" {
        if !authority.is_empty() {
            return Err(ConfigError::new(
                "the lock URL of a socket has something before its path; write redis+unix:///path/redis.sock?user=u&pass=p",
            ));
        }
    } else if place.contains('@') {
        return ambiguous("an @ behind a / or a ?");
    } else if authority.matches('@').count() > 1 {
        return ambiguous("more than one @ (several hosts share one user and password)");
    } else {
        let is_several = OF_SEVERAL.iter().any(|(several, ..)| *several == scheme);
        typed::check_hosts(authority.rsplit('@').next().unwrap_or_default(), is_several)?;
    }
    // the parser would read a `+` in the query as a space
    Ok(match text.split_once('?') {
        Some((place, query)) if query.contains('+') => {
            format!("{place}?{}", query.replace('+', "%2B")).into()
        }
        _ => text.into(),
    })
}

fn read(text: &str) -> Result<Url, ConfigError> {
    Url::parse(text).map_err(|error| {
        // don't show the text: it may contain a password
        ConfigError::new(format!(
            "the lock URL can't be read ({error}); write {SCHEMES}"
        ))
    })
}

/// Splits a URL with several hosts into one URL for each. Returns the first one separately.
fn split(text: &str) -> (Kind, String, Vec<String>) {
    let of_several = OF_SEVERAL.iter().find_map(|(several, one, kind)| {
        let rest = text.strip_prefix(several)?.strip_prefix("://")?;
        Some((one, kind, rest))
    });
    let Some((scheme, kind, rest)) = of_several else {
        return (Kind::One, text.to_owned(), Vec::new());
    };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, place) = rest.split_at(end);
    let (user, hosts) = match authority.rsplit_once('@') {
        Some((user, hosts)) => (format!("{user}@"), hosts),
        None => (String::new(), authority),
    };
    let mut urls = hosts
        .split(',')
        .map(|host| format!("{scheme}://{user}{host}{place}"));
    let first = urls.next().unwrap_or_default();
    // all hosts have the same query, so only the first URL keeps it
    let others = urls.map(|url| url.split('?').next().unwrap_or_default().to_owned());
    (kind.clone(), first, others.collect())
}

#[cfg(feature = "redis")]
impl From<Protocol> for redis::ProtocolVersion {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Resp2 => Self::RESP2,
            Protocol::Resp3 => Self::RESP3,
        }
    }
}

#[cfg(feature = "tls")]
impl TlsParameters {
    fn any(&self) -> bool {
        self.ca.is_some() || self.certificate.is_some() || self.key.is_some()
    }

    fn files(&self) -> Result<TlsFiles, ConfigError> {
        if self.certificate.is_some() != self.key.is_some() {
            return Err(ConfigError::new(
                "a client certificate needs both tls_cert and tls_key",
            ));
        }
        Ok(TlsFiles {
            ca: self.ca.clone(),
            client: self.certificate.clone().zip(self.key.clone()),
        })
    }
}

/// The error for a parameter that this URL can't have. Doesn't show the parameter if it may be the rest of a password.
fn unknown(scheme: &str, kind: &Kind, name: &str, secret: bool) -> ConfigError {
    let plain = !secret && name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
    let shown = if plain && name.len() < 20 {
        format!("the unknown parameter {name:?}")
    } else {
        "an unknown parameter (an & in a password is written %26)".to_owned()
    };
    let mut known = vec!["app", "env"];
    if scheme != "memory" {
        known.extend(["protocol", "subscribe", "password_file"]);
    }
    match scheme {
        "redis+unix" => known.extend(["user", "pass", "db"]),
        "rediss" => known.extend(["tls_ca", "tls_cert", "tls_key"]),
        _ => {}
    }
    if let Kind::Sentinels(_) = kind {
        known.extend([
            "db",
            "sentinel_user",
            "sentinel_password",
            "sentinel_password_file",
        ]);
    }
    if scheme != "memory" && *kind != Kind::Quorum {
        known.push("confirm_replicas");
    }
    let last = known.pop().unwrap_or_default();
    let known = known.join(", ");
    ConfigError::new(format!(
        "the lock URL has {shown}; known are {known} and {last}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong(text: &str) -> String {
        Location::parse(text)
            .and_then(|location| location.backend().map(drop))
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn names_are_taken_out_of_the_query() {
        let location = Location::parse("redis://localhost/2?app=payments&env=test").unwrap();
        assert_eq!(location.app.as_deref(), Some("payments"));
        assert_eq!(location.environment.as_deref(), Some("test"));
        assert_eq!(location.url.as_str(), "redis://localhost/2");
        assert_eq!(location.protocol, Protocol::Resp3);
    }

    #[test]
    fn a_url_as_people_type_it_is_the_clean_url() {
        for (typed, clean) in [
            ("\"redis://u:p@a:1/2\"", "redis://u:p@a:1/2"),
            ("\u{feff}'redis://a'\r\n", "redis://a"),
            (" \u{201c}redis://a\u{201d}\u{200b}", "redis://a"),
            ("LOCK_URL=\"redis://a\"", "redis://a"),
            ("export REDIS_URL=redis://a", "redis://a"),
            ("redis-cli -u redis://a", "redis://a"),
            ("redis://:it's@a", "redis://:it's@a"),
            ("valkey://:valkey@a", "redis://:valkey@a"),
            ("VALKEYS://a", "rediss://a"),
            ("valkey+unix:///run/a.sock", "redis+unix:///run/a.sock"),
            ("unix:///run/a.sock", "redis+unix:///run/a.sock"),
            ("valkeys+cluster://a,b", "rediss+cluster://a,b"),
            ("Valkey+Sentinel://a, b/m", "redis+sentinel://a,b/m"),
        ] {
            let [typed, clean] = [typed, clean].map(|text| Location::parse(text).unwrap());
            assert_eq!((typed.url, typed.others), (clean.url, clean.others));
            assert_eq!(typed.kind, clean.kind);
        }
    }

    #[test]
    fn a_url_that_cannot_be_cleaned_is_refused_with_the_cause() {
        for (typed, cause) in [
            ("\"redis://:secret@a", "quote"),
            ("redis://:secret@a\"", "quote"),
            ("see redis://:secret@a", "before its scheme"),
            ("redis://:secret@${HOST}:6379", "placeholder"),
            ("redis://:secret@<host>", "placeholder"),
            ("redis://:secret@a:1,b:2", "redis+cluster://"),
            ("redis://:secret@a\u{200b}b", "U+200B"),
            ("a:6380,password=secret,ssl=True", "connection string"),
            ("redis-cli --tls -u redis://:secret@a", "rediss://"),
        ] {
            let message = wrong(typed);
            assert!(message.contains(cause), "{typed}: {message}");
            assert!(!message.contains("secret"), "{message}");
        }
    }

    #[test]
    fn a_protocol_is_one_of_two() {
        let of = |text| Location::parse(text).unwrap().protocol;
        assert_eq!(of("redis://localhost?protocol=2"), Protocol::Resp2);
        assert_eq!(
            of("redis+unix:///run/redis.sock?protocol=3&db=1"),
            Protocol::Resp3
        );
        assert!(wrong("redis://localhost?protocol=4").contains("2 or 3"));
        assert!(wrong("memory://?protocol=2").contains("\"protocol\""));
    }

    #[test]
    fn certificates_are_for_tls_and_whole() {
        assert!(wrong("redis://localhost?tls_ca=ca.pem").contains("rediss://"));
        #[cfg(feature = "tls")]
        {
            let only_one = wrong("rediss://localhost?tls_cert=client.pem");
            assert!(only_one.contains("tls_key"), "{only_one}");
            let no_file = wrong("rediss://localhost?tls_ca=/nowhere/ca.pem");
            assert!(no_file.contains("/nowhere/ca.pem"), "{no_file}");
        }
        #[cfg(not(feature = "tls"))]
        assert!(wrong("rediss://localhost").contains("feature `tls`"));
    }

    #[test]
    #[cfg(not(feature = "redis"))]
    fn a_scheme_that_is_switched_off_names_its_feature() {
        assert!(wrong("redis://localhost").contains("feature `redis`"));
        assert!(wrong("redis+unix:///run/redis.sock").contains("feature `redis`"));
    }

    #[test]
    fn a_quorum_has_a_url_for_each_host() {
        let location = Location::parse("redlock://u:p@a:1,b:2,c/3?app=x").unwrap();
        assert_eq!(location.app.as_deref(), Some("x"));
        assert_eq!(location.url.as_str(), "redis://u:p@a:1/3");
        let others: Vec<_> = location.others.iter().map(Url::as_str).collect();
        assert_eq!(others, ["redis://u:p@b:2/3", "redis://u:p@c/3"]);
        let location = Location::parse("rediss+redlock://a,b,c").unwrap();
        assert_eq!(location.url.as_str(), "rediss://a");
    }

    #[test]
    fn sentinels_have_a_port_of_their_own_and_the_path_names_the_master() {
        let text =
            "redis+sentinel://u:p@a,b:7/mymaster?db=2&sentinel_password=s&confirm_replicas=1";
        let location = Location::parse(text).unwrap();
        assert_eq!(location.kind, Kind::Sentinels("mymaster".to_owned()));
        assert_eq!(location.url.as_str(), "redis://u:p@a:26379/2");
        assert_eq!(location.others[0].as_str(), "redis://u:p@b:7/2");
        assert_eq!(location.sentinel.password.as_deref(), Some("s"));
        assert_eq!(location.confirm_replicas, Some(1));
        assert!(wrong("redis+sentinel://a,b").contains("names no master"));
        let cut = wrong("redis+sentinel://u:1/secret@a,b/mymaster");
        assert!(!cut.contains("secret"), "{cut}");
        assert!(wrong("redis+sentinel://a,b/m?db=x").contains("number"));
        assert!(wrong("redis://a?sentinel_password=s").contains("sentinel_password"));
    }

    #[test]
    fn a_cluster_can_have_a_database() {
        let location = Location::parse("rediss+cluster://u:p@a:1,b:2?env=x").unwrap();
        assert_eq!(location.kind, Kind::Cluster);
        assert_eq!(location.url.as_str(), "rediss://u:p@a:1");
        let location = Location::parse("redis+cluster://a,b/1").unwrap();
        assert_eq!(location.others[0].as_str(), "redis://b/1");
    }

    #[test]
    fn what_has_no_replicas_confirms_by_none() {
        for url in ["memory://", "redlock://a,b,c"] {
            let mut location = Location::parse(url).unwrap();
            assert!(location.confirmed_by(1).is_err(), "{url}");
            assert!(Location::parse(&format!("{url}?confirm_replicas=1")).is_err());
        }
    }

    #[test]
    #[cfg(feature = "quorum")]
    fn a_quorum_is_three_masters_or_more() {
        assert!(wrong("redlock://a,b").contains("three masters or more"));
        assert!(wrong("redlock://a,b,a").contains("a:6379 twice"));
    }

    #[test]
    fn d18_no_part_of_a_password_becomes_a_host_a_path_or_a_parameter() {
        let schemes = OF_SEVERAL.iter().map(|(scheme, ..)| *scheme);
        for scheme in schemes.chain(["redis", "rediss"]) {
            for (password, character) in [
                ("Summer@Corp#2024", "%23"),
                ("Corp#2024", "%23"),
                ("Corp/2024", "%2F"),
                ("Corp?2024", "%3F"),
                ("Corp?app=2024", "%3F"),
                ("Summer@Corp", "%40"),
                ("Summer@Corp/2024", "%2F"),
                ("Corp\n2024", "control"),
            ] {
                for user in ["", "user", "Corp2024"] {
                    let message = wrong(&format!("{scheme}://{user}:{password}@a:1,b:2,c:3/m"));
                    assert!(
                        message.contains(character),
                        "{scheme} {password}: {message}"
                    );
                    for piece in ["Corp", "2024", "Summer"] {
                        assert!(!message.contains(piece), "{scheme} {password}: {message}");
                    }
                }
            }
        }
        for text in [
            "redis+unix:///run/redis.sock?pass=Corp#2024",
            "redis+unix:///run/redis.sock?pass=x&corp",
            "redis+unix://u:corp@/run/redis.sock",
            "redis+unix://u:corp@host/run/redis.sock",
            "redis+sentinel://a/m?sentinel_password=x&corp",
            "corp:2024@host:6379",
            "corp@host:6379",
        ] {
            let message = wrong(text);
            assert!(!message.to_lowercase().contains("corp"), "{message}");
        }
    }

    #[test]
    fn d18_a_plus_is_a_plus() {
        let location = Location::parse("redis+sentinel://a/m?sentinel_password=a+b%20c\n").unwrap();
        assert_eq!(location.sentinel.password.as_deref(), Some("a+b c"));
        let location = Location::parse("redis+unix:///run/redis.sock?pass=a+b").unwrap();
        let pass = location.url.query_pairs().next().unwrap().1;
        assert_eq!(pass, "a+b");
    }

    #[test]
    fn d19_an_empty_parameter_is_none() {
        for (scheme, place) in [
            ("memory", ""),
            ("redis", "host"),
            ("redis+unix", "/run/redis.sock"),
            ("redis+sentinel", "a,b/m"),
            ("redis+cluster", "a,b"),
            ("redlock", "a,b,c"),
        ] {
            let plain = Location::parse(&format!("{scheme}://{place}")).unwrap();
            let query = PARAMETERS.map(|name| format!("{name}=")).join("&");
            let empty = Location::parse(&format!("{scheme}://{place}?{query}")).unwrap();
            assert_eq!(plain.url, empty.url);
            assert_eq!(empty.app, None);
            assert_eq!(empty.environment, None);
            assert_eq!(empty.protocol, Protocol::default());
            assert_eq!(empty.sentinel.user, None);
            assert_eq!(empty.sentinel.password, None);
            assert_eq!(empty.confirm_replicas, None);
            assert!(
                empty.tls.ca.is_none()
                    && empty.tls.certificate.is_none()
                    && empty.tls.key.is_none()
            );
        }
        for text in [
            "redis://:@host:6379",
            "redis://@host:6379",
            "redis://host:/",
        ] {
            let location = Location::parse(text).unwrap();
            assert_eq!(
                (location.url.username(), location.url.password()),
                ("", None),
                "{text}"
            );
        }
        assert!(wrong("memory://?ap=").contains("\"ap\""));
    }

    #[test]
    fn what_cannot_be_used_is_named_without_the_password() {
        assert!(wrong("localhost:6379").contains("redis://host:6379"));
        assert!(wrong("http://localhost").contains("not a lock URL"));
        assert!(wrong("memory://?ap=x").contains("\"ap\""));
        for text in [
            "redis://u:p?secret@host:6379",
            "redis://u:p?secret=x@host:6379",
            "redis://u:secret@host:port",
            "redis://u:secret@host:6379/x",
            "redis://u:secret@",
            "redlock://u:secret@a:port,b,c",
            "redlock://u:secret@a,b",
            "redlock://u:secret@a,b,,c",
            "redlock://u:se/cret@a,b,c",
            "rediss://u:p?secret@host:6379",
            "rediss://u:secret@host:6379/x",
            "redis+unix:///run/redis.sock?pass=secret&db=x",
            "redis://u:secret@host?protocol=secret",
        ] {
            let message = wrong(text);
            assert!(!message.contains("secret"), "{message}");
        }
        let location = Location::parse("redis+unix:///run/redis.sock?user=u&pass=secret").unwrap();
        assert!(!format!("{location:?}").contains("secret"));
    }
}
