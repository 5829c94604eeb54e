//! The URLs of Redis in all its topologies, and the backends that they stand for.

use std::sync::Arc;
use std::time::Duration;

use redis::ProtocolVersion;
use url::Url;

#[cfg(feature = "quorum")]
use super::RedisBackend;
#[cfg(feature = "quorum")]
use super::quorum::QuorumBackend;
use super::servers::Servers;
use crate::backend::Backend;
use crate::backend::patience::MinWait;
use crate::error::ConfigError;
use crate::net::credentials::CredentialsSource;
use crate::net::lock_url::{self, LockUrl, number, slipped};
#[cfg(feature = "tls-no-provider")]
use crate::net::tls::{TlsFiles, TlsSettings};

/// What the application sets beside the URL.
#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) credentials: Option<CredentialsSource>,
    pub(crate) sentinel_credentials: Option<CredentialsSource>,
    #[cfg(feature = "tls-no-provider")]
    pub(crate) tls: Option<TlsSettings>,
    pub(crate) confirm_replicas: Option<usize>,
    pub(crate) is_fsync_stated: bool,
    pub(crate) min_wait: MinWait,
}

/// Creates the backend for a URL, which connects when it runs. Also returns its database number.
pub(crate) fn open(
    url: &LockUrl,
    settings: Settings,
) -> Result<(Arc<dyn Backend>, Option<String>), ConfigError> {
    let location = Location::parse(url, settings)?;
    let server = redis::IntoConnectionInfo::into_connection_info(location.url.as_str());
    let database = server.ok().map(|it| it.redis_settings().db().to_string());
    Ok((location.backend()?, database))
}

/// A parsed URL.
struct Location {
    /// The URL of the first host, without the query parameters that have a field below.
    url: Url,
    /// The other hosts.
    others: Vec<Url>,
    kind: Kind,
    /// With RESP3, handoff messages arrive on the connection that also carries requests.
    protocol: ProtocolVersion,
    /// Whether to subscribe to handoff messages. Otherwise waiters find their lock with the next heartbeat.
    subscribe: bool,
    tls: TlsParameters,
    password_file: Option<String>,
    sentinel: Login,
    confirm_replicas: Option<usize>,
    counter_life: Option<Duration>,
    settings: Settings,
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
    password_file: Option<String>,
}

/// Files with certificates and keys.
#[derive(Debug, Default)]
struct TlsParameters {
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

const EXAMPLE: &str = "redis://user:password@host:6379/0";

impl Kind {
    fn tls_scheme(&self) -> &'static str {
        match self {
            Self::One => "rediss",
            Self::Quorum => "rediss+redlock",
            Self::Sentinels(_) => "rediss+sentinel",
            Self::Cluster => "rediss+cluster",
        }
    }
}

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
pub(crate) const PARAMETERS: [&str; 14] = [
    "confirm_replicas",
    "counter_life",
    "db",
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

impl Location {
    fn parse(url: &LockUrl, settings: Settings) -> Result<Self, ConfigError> {
        let (kind, first, others) = split(url)?;
        let mut location = Self {
            url: first,
            others,
            kind,
            protocol: ProtocolVersion::RESP3,
            subscribe: true,
            tls: TlsParameters::default(),
            password_file: None,
            sentinel: Login::default(),
            confirm_replicas: None,
            counter_life: None,
            settings,
        };
        let database = location.take(url)?;
        let sentinel_user = location.sentinel.user.as_deref().unwrap_or_default();
        slipped::refuse_password_in_name("lock URL's sentinel_user", sentinel_user)?;
        let urls = std::iter::once(&mut location.url).chain(&mut location.others);
        location.kind = placed(location.kind, urls, database)?;
        Ok(location)
    }

    /// Moves the parameters to their fields. Returns the database of a sentinel URL.
    fn take(&mut self, typed: &LockUrl) -> Result<Option<u32>, ConfigError> {
        let (url, kind) = (&mut self.url, &self.kind);
        let of_sentinels = matches!(kind, Kind::Sentinels(_));
        let (mut database, mut rest) = (None, Vec::new());
        for (name, value) in typed.parameters.clone() {
            match &*name {
                "protocol" if value == "2" => self.protocol = ProtocolVersion::RESP2,
                "protocol" if value == "3" => self.protocol = ProtocolVersion::RESP3,
                "protocol" => {
                    return Err(ConfigError::new(
                        "the lock URL's protocol must be 2 or 3 (RESP2 or RESP3)",
                    ));
                }
                "subscribe" if value == "yes" => self.subscribe = true,
                "subscribe" if value == "no" => self.subscribe = false,
                "subscribe" => {
                    return Err(ConfigError::new(
                        "the lock URL's subscribe parameter must be yes or no",
                    ));
                }
                "tls_ca" | "tls_cert" | "tls_key" if url.scheme() != "rediss" => {
                    return Err(ConfigError::new(format!(
                        "the lock URL's {name} parameter requires TLS; use {}://",
                        kind.tls_scheme()
                    )));
                }
                "sentinel_user" if of_sentinels => self.sentinel.user = Some(value),
                "sentinel_password" if of_sentinels => self.sentinel.password = Some(value),
                "sentinel_password_file" if of_sentinels => {
                    self.sentinel.password_file = Some(value)
                }
                "password_file" => self.password_file = Some(value),
                "db" if of_sentinels => database = Some(number(&value, "db")?),
                "confirm_replicas" if *kind != Kind::Quorum => {
                    self.confirm_replicas = Some(number(&value, "confirm_replicas")?);
                }
                // a quorum relies on its counters while the masters' clocks differ
                "counter_life" if *kind != Kind::Quorum => {
                    self.counter_life = Some(counter_life(&value)?)
                }
                "tls_ca" => self.tls.ca = Some(value),
                "tls_cert" => self.tls.certificate = Some(value),
                "tls_key" => self.tls.key = Some(value),
                _ => rest.push((name, value)),
            }
        }
        // don't show it: a password with an `&` continues here
        let secret = typed.has_slipped_password()
            || self.sentinel.password.is_some()
            || rest.iter().any(|(name, _)| name == "pass");
        for (name, value) in rest {
            let known = url.scheme() == "redis+unix" && ["db", "user", "pass"].contains(&&*name);
            if !known {
                return Err(unknown(url.scheme(), kind, &name, secret));
            }
            url.query_pairs_mut().append_pair(&name, &value);
        }
        Ok(database)
    }

    fn backend(mut self) -> Result<Arc<dyn Backend>, ConfigError> {
        if self.settings.confirm_replicas.is_some() && self.kind == Kind::Quorum {
            return Err(ConfigError::new(
                "confirm_replicas only applies to a single Redis with replicas, Sentinel or \
                 Cluster; remove it for a quorum",
            ));
        }
        self.confirm_replicas = self.settings.confirm_replicas.or(self.confirm_replicas);
        #[cfg(feature = "tls-no-provider")]
        if let Some(tls) = self.settings.tls.take() {
            return self.backend_with(tls);
        }
        if self.url.scheme() != "rediss" {
            return self.of_servers(self.servers(self.hosts())?);
        }
        #[cfg(feature = "tls-no-provider")]
        {
            let files = self.tls.files()?;
            self.tls_backend(files.read()?, self.tls.any().then_some(files))
        }
        #[cfg(not(feature = "tls-no-provider"))]
        Err(ConfigError::new(
            "rediss:// requires lockruntime's feature `tls`; enable it, or use redis:// to \
             connect without TLS",
        ))
    }

    fn hosts(&self) -> impl Iterator<Item = &Url> {
        std::iter::once(&self.url).chain(&self.others)
    }

    fn servers<'a>(&self, urls: impl IntoIterator<Item = &'a Url>) -> Result<Servers, ConfigError> {
        let mut query = self.url.query_pairs();
        let is_fixed = self.url.password().is_some() || query.any(|(name, _)| name == "pass");
        let credentials = CredentialsSource::only(
            is_fixed,
            ("password_file", self.password_file.as_deref()),
            self.settings.credentials.as_ref(),
        )?;
        if self.settings.sentinel_credentials.is_some() && !matches!(self.kind, Kind::Sentinels(_))
        {
            return Err(ConfigError::new(
                "sentinel_credentials requires a redis+sentinel:// URL",
            ));
        }
        Servers::new(urls, self.protocol, credentials)
    }

    /// Creates the backend for these servers.
    fn of_servers(&self, mut servers: Servers) -> Result<Arc<dyn Backend>, ConfigError> {
        servers.counter_life = self.counter_life;
        servers.subscribe = self.subscribe;
        servers.min_wait = self.settings.min_wait;
        servers.is_fsync_stated = self.settings.is_fsync_stated;
        servers.replicas = self.confirm_replicas.filter(|replicas| *replicas > 0);
        match &self.kind {
            Kind::One => {
                let server = servers.apart()?.pop();
                Ok(Arc::new(server.ok_or_else(|| {
                    ConfigError::new(format!("the lock URL has no host; use {EXAMPLE}"))
                })?))
            }
            #[cfg(feature = "quorum")]
            Kind::Quorum => {
                let nodes = servers.apart()?.into_iter().map(RedisBackend::into_node);
                Ok(Arc::new(QuorumBackend::of(nodes.collect())?))
            }
            #[cfg(not(feature = "quorum"))]
            Kind::Quorum => Err(lock_url::without("redlock", "quorum")),
            #[cfg(feature = "sentinel")]
            Kind::Sentinels(master) => {
                let Login {
                    user,
                    password,
                    password_file,
                } = &self.sentinel;
                let source = CredentialsSource::only(
                    password.is_some(),
                    ("sentinel_password_file", password_file.as_deref()),
                    self.settings.sentinel_credentials.as_ref(),
                )?;
                let backend =
                    servers.master(master, user.as_deref(), password.as_deref(), source)?;
                Ok(Arc::new(backend))
            }
            #[cfg(not(feature = "sentinel"))]
            Kind::Sentinels(_) => Err(lock_url::without("redis+sentinel", "sentinel")),
            #[cfg(feature = "cluster")]
            Kind::Cluster => Ok(Arc::new(servers.cluster()?)),
            #[cfg(not(feature = "cluster"))]
            Kind::Cluster => Err(lock_url::without("redis+cluster", "cluster")),
        }
    }

    /// Creates the backend with certificates that don't come from the URL's files.
    #[cfg(feature = "tls-no-provider")]
    fn backend_with(&self, tls: TlsSettings) -> Result<Arc<dyn Backend>, ConfigError> {
        if self.url.scheme() != "rediss" {
            return Err(ConfigError::new(format!(
                "TLS certificates are configured, but the URL doesn't enable TLS; use {}://",
                self.kind.tls_scheme()
            )));
        }
        if self.tls.any() {
            return Err(ConfigError::new(
                "set certificates in the URL or in the builder, not in both",
            ));
        }
        self.tls_backend(tls, None)
    }

    #[cfg(feature = "tls-no-provider")]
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

fn counter_life(value: &str) -> Result<Duration, ConfigError> {
    let allowed = Duration::from_secs(10)..=Duration::from_hours(1);
    let life = humantime::parse_duration(value).ok();
    life.filter(|life| allowed.contains(life)).ok_or_else(|| {
        ConfigError::new(
            "the lock URL's counter_life must be a duration from 10s to 1h, such as 60s",
        )
    })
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
                        "the lock URL has an empty entry in its list of hosts; remove the extra \
                         comma",
                    ));
                }
            }
            slipped::refuse_password_in_name("lock URL's master name", &master)?;
            // don't show it: with an `@` or a comma it may be the rest of a password that contains a slash
            if master.is_empty() || master.contains(['/', '%', '@', ',']) {
                return Err(ConfigError::new(
                    "the lock URL is missing the master name; use \
                     redis+sentinel://host:26379,host:26379/mymaster",
                ));
            }
            Ok(Kind::Sentinels(master))
        }
        Kind::One | Kind::Quorum | Kind::Cluster => Ok(kind),
    }
}

fn read(text: &str) -> Result<Url, ConfigError> {
    Url::parse(text).map_err(|error| {
        // don't show the text: it may contain a password
        ConfigError::new(format!("the lock URL is invalid ({error}); use {EXAMPLE}"))
    })
}

/// One URL for each host, without the parameters. Returns the first one separately.
fn split(url: &LockUrl) -> Result<(Kind, Url, Vec<Url>), ConfigError> {
    if url.fragment.as_deref() == Some("insecure") {
        return Err(ConfigError::new(
            "the lock URL ends with #insecure, but certificates are always verified; to trust a \
             self-signed certificate, specify its file: \
             rediss://host:6380?tls_ca=/path/server.pem",
        ));
    }
    if url.scheme == "redis+unix" {
        if cfg!(not(unix)) {
            return Err(ConfigError::new(
                "this platform doesn't support Unix sockets; use redis://host:6379",
            ));
        }
        url.check_fragment()?;
        if !url.authority.is_empty() {
            return Err(ConfigError::new(
                "a lock URL for a Unix socket must have nothing before its path; use \
                 redis+unix:///path/redis.sock?user=u&pass=p",
            ));
        }
    } else {
        url.check()?;
    }
    let (login, hosts) = url.login_and_hosts();
    slipped::refuse_password("lock URL's host", hosts)?;
    let (scheme, kind) = match OF_SEVERAL
        .iter()
        .find(|(several, ..)| *several == url.scheme)
    {
        Some((_, one, kind)) => (*one, kind.clone()),
        None if hosts.contains(',') => {
            let schemes = if url.scheme == "rediss" {
                "rediss+cluster://, rediss+sentinel:// or rediss+redlock://"
            } else {
                "redis+cluster://, redis+sentinel:// or redlock://"
            };
            return Err(ConfigError::new(format!(
                "the lock URL has several hosts, so it must start with {schemes}"
            )));
        }
        None => (&*url.scheme, Kind::One),
    };
    if scheme != "redis+unix" && !matches!(kind, Kind::Sentinels(_)) {
        slipped::refuse_password("lock URL's database", &url.path)?;
    }
    let of_host = |host: &str| read(&format!("{scheme}://{login}{host}{}", url.path));
    let mut hosts = hosts.split(',');
    let first = of_host(hosts.next().unwrap_or_default())?;
    Ok((kind, first, hosts.map(of_host).collect::<Result<_, _>>()?))
}

#[cfg(feature = "tls-no-provider")]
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
            names: ["tls_ca", "tls_cert", "tls_key"],
        })
    }
}

/// The error for a parameter that this URL can't have.
fn unknown(scheme: &str, kind: &Kind, name: &str, may_be_secret: bool) -> ConfigError {
    let mut known = vec!["protocol", "subscribe", "password_file"];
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
    if *kind != Kind::Quorum {
        known.extend(["counter_life", "confirm_replicas"]);
    }
    lock_url::unknown_parameter(name, &known, may_be_secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Location, ConfigError> {
        let mut url = LockUrl::parse(text.trim_end(), EXAMPLE)?;
        url.ignore_empty(&PARAMETERS);
        Location::parse(&url, Settings::default())
    }

    fn wrong(text: &str) -> String {
        let backend = parse(text).and_then(Location::backend);
        backend.unwrap_err().to_string()
    }

    #[test]
    fn a_protocol_is_one_of_two() {
        let of = |text| parse(text).unwrap().protocol;
        assert_eq!(of("redis://localhost?protocol=2"), ProtocolVersion::RESP2);
        assert_eq!(
            of("redis+unix:///run/redis.sock?protocol=3&db=1"),
            ProtocolVersion::RESP3
        );
        assert!(wrong("redis://localhost?protocol=4").contains("2 or 3"));
    }

    #[test]
    fn a_counter_lives_from_ten_seconds_to_an_hour() {
        let life = parse("redis://a?counter_life=1m30s").unwrap().counter_life;
        assert_eq!(life, Some(Duration::from_secs(90)));
        for life in ["9s", "61m", "1M", "60", "soon"] {
            assert!(wrong(&format!("redis://a?counter_life={life}")).contains("10s to 1h"));
        }
        assert!(wrong("redlock://a,b,c?counter_life=60s").contains("\"counter_life\""));
    }

    #[test]
    fn the_advice_to_use_tls_keeps_the_topology() {
        for (url, scheme) in [
            ("redlock://a,b,c?tls_ca=ca.pem", "rediss+redlock://"),
            ("redis+cluster://a,b?tls_ca=ca.pem", "rediss+cluster://"),
            ("redis+sentinel://a/m?tls_key=k.pem", "rediss+sentinel://"),
            ("rediss://a,b,c?tls_ca=ca.pem", "rediss+redlock://"),
        ] {
            assert!(wrong(url).contains(scheme), "{}", wrong(url));
        }
    }

    #[test]
    fn certificates_are_for_tls_and_whole() {
        assert!(wrong("redis://localhost?tls_ca=ca.pem").contains("rediss://"));
        #[cfg(feature = "tls-no-provider")]
        {
            let only_one = wrong("rediss://localhost?tls_cert=client.pem");
            assert!(only_one.contains("tls_key"), "{only_one}");
            let no_file = wrong("rediss://localhost?tls_ca=/nowhere/ca.pem");
            assert!(no_file.contains("/nowhere/ca.pem"), "{no_file}");
        }
        #[cfg(not(feature = "tls-no-provider"))]
        assert!(wrong("rediss://localhost").contains("feature `tls`"));
    }

    #[test]
    fn a_quorum_has_a_url_for_each_host() {
        let location = parse("redlock://u:p@a:1,b:2,c/3?app=x").unwrap();
        assert_eq!(location.url.as_str(), "redis://u:p@a:1/3");
        let others: Vec<_> = location.others.iter().map(Url::as_str).collect();
        assert_eq!(others, ["redis://u:p@b:2/3", "redis://u:p@c/3"]);
        let location = parse("rediss+redlock://a,b,c").unwrap();
        assert_eq!(location.url.as_str(), "rediss://a");
    }

    #[test]
    fn sentinels_have_a_port_of_their_own_and_the_path_names_the_master() {
        let text =
            "redis+sentinel://u:p@a,b:7/mymaster?db=2&sentinel_password=s&confirm_replicas=1";
        let location = parse(text).unwrap();
        assert_eq!(location.kind, Kind::Sentinels("mymaster".to_owned()));
        assert_eq!(location.url.as_str(), "redis://u:p@a:26379/2");
        assert_eq!(location.others[0].as_str(), "redis://u:p@b:7/2");
        assert_eq!(location.sentinel.password.as_deref(), Some("s"));
        assert_eq!(location.confirm_replicas, Some(1));
        assert!(wrong("redis+sentinel://a,b").contains("missing the master name"));
        let cut = wrong("redis+sentinel://u:1/secret@a,b/mymaster");
        assert!(!cut.contains("secret"), "{cut}");
        assert!(wrong("redis+sentinel://a,b/m?db=x").contains("number"));
        assert!(wrong("redis://a?sentinel_password=s").contains("sentinel_password"));
    }

    #[test]
    fn a_cluster_can_have_a_database() {
        let location = parse("rediss+cluster://u:p@a:1,b:2?env=x").unwrap();
        assert_eq!(location.kind, Kind::Cluster);
        assert_eq!(location.url.as_str(), "rediss://u:p@a:1");
        let location = parse("redis+cluster://a,b/1").unwrap();
        assert_eq!(location.others[0].as_str(), "redis://b/1");
    }

    #[test]
    #[cfg(feature = "quorum")]
    fn a_quorum_is_three_masters_or_more() {
        assert!(wrong("redlock://a,b").contains("at least three masters"));
        assert!(wrong("redlock://a,b,a").contains("a:6379 twice"));
    }

    #[test]
    fn no_part_of_a_password_becomes_a_host_a_path_or_a_parameter() {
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
    fn a_plus_is_a_plus() {
        let location = parse("redis+sentinel://a/m?sentinel_password=a+b%20c\n").unwrap();
        assert_eq!(location.sentinel.password.as_deref(), Some("a+b c"));
        let location = parse("redis+unix:///run/redis.sock?pass=a+b").unwrap();
        let pass = location.url.query_pairs().next().unwrap().1;
        assert_eq!(pass, "a+b");
    }

    #[test]
    fn an_empty_parameter_is_none() {
        for (scheme, place) in [
            ("redis", "host"),
            ("redis+unix", "/run/redis.sock"),
            ("redis+sentinel", "a,b/m"),
            ("redis+cluster", "a,b"),
            ("redlock", "a,b,c"),
        ] {
            let plain = parse(&format!("{scheme}://{place}")).unwrap();
            let query = PARAMETERS.map(|name| format!("{name}=")).join("&");
            let empty = parse(&format!("{scheme}://{place}?{query}")).unwrap();
            assert_eq!(plain.url, empty.url);
            assert_eq!(empty.protocol, ProtocolVersion::RESP3);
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
            let location = parse(text).unwrap();
            assert_eq!(
                (location.url.username(), location.url.password()),
                ("", None),
                "{text}"
            );
        }
    }

    #[test]
    fn what_cannot_be_used_is_named_without_the_password() {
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
    }
}
