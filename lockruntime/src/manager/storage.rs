//! Chooses the storage of a manager. This is the only file that maps schemes to backends.

use std::sync::Arc;

use crate::backend::memory::MemoryBackend;
use crate::backend::none::NoStorage;
#[cfg(feature = "postgres-no-provider")]
use crate::backend::postgres::{NeverPromoted, PostgresBackend};
#[cfg(feature = "redis")]
use crate::backend::redis::{RedisBackend, url as redis_url};
use crate::backend::{Backend, FirstUse, NameHash, Named, UrlNames};
use crate::error::ConfigError;
use crate::net::credentials::CredentialsSource;
use crate::net::lock_url::{self, LockUrl};
#[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
use crate::net::tls::TlsSettings;

const EXAMPLES: &str = "memory://, redis://host:6379, rediss://host:6379, redis+unix:///path/redis.sock, \
                        redis+sentinel://host:26379,host:26379,host:26379/mymaster, redis+cluster://host:6379,host:6379, \
                        redlock://host:6379,host:6379,host:6379 or postgres://user@host:5432/database";

/// The scheme of a manager that only serves calls with `within`.
pub(super) const NO_STORAGE: &str = "none";

/// Commands that people copy together with a URL.
const COMMANDS: [&str; 3] = ["redis-cli -u ", "valkey-cli -u ", "psql "];

/// Texts that aren't URLs: a part that shows it, and the error.
const OTHER_FORMS: [(&str, &str); 2] = [
    (
        ",password=",
        "is a .NET connection string; use rediss://:password@host:port",
    ),
    (
        "--tls",
        "is a command line with --tls; pass only the URL, starting with rediss://",
    ),
];

/// Creates the backend that [`LockManager::from_url`](crate::LockManager::from_url) would use for
/// this URL.
///
/// Use this to wrap a built-in backend in your own. A server's backend only serves one manager, so
/// building a second one with it fails.
///
/// The manager takes `app` and `env` from its builder or the variables, and isn't built if this URL
/// has other names. A wrapper keeps both checks if it forwards [`Backend::capabilities`].
///
/// # Errors
///
/// [`ConfigError`] if the URL is invalid or unsupported.
pub fn backend_from_url(url: &str) -> Result<Arc<dyn Backend>, ConfigError> {
    let url = read(url)?;
    let backend = Storage::default().backend_of(&url)?.backend;
    if url.scheme == NO_STORAGE {
        return Ok(backend);
    }
    let mut names = UrlNames {
        first_use: Some(FirstUse::new()),
        ..UrlNames::default()
    };
    if backend.capabilities().across_processes {
        names.app = url.app.as_deref().map(NameHash::of);
        names.environment = url.environment.as_deref().map(NameHash::of);
    }
    Ok(Arc::new(Named { backend, names }))
}

/// A backend, and the name or number of its database if that is known.
pub(super) struct Opened {
    pub(super) backend: Arc<dyn Backend>,
    pub(super) database: Option<String>,
}

impl Opened {
    fn without_database(backend: Arc<dyn Backend>) -> Self {
        let database = None;
        Self { backend, database }
    }
}

/// What a builder knows about its storage.
#[derive(Default)]
pub(super) struct Storage {
    pub(super) backend: Option<Arc<dyn Backend>>,
    #[cfg(feature = "redis")]
    pub(super) client: Option<redis::Client>,
    pub(super) url: Option<Result<String, ConfigError>>,
    /// The variable or argument that contains the URL, for errors.
    pub(super) url_of: Option<&'static str>,
    pub(super) credentials: Option<CredentialsSource>,
    pub(super) sentinel_credentials: Option<CredentialsSource>,
    #[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
    pub(super) tls: Option<TlsSettings>,
    pub(super) confirm_replicas: Option<usize>,
    pub(super) is_fsync_stated: bool,
    pub(super) never_promoted: Vec<String>,
    #[cfg(any(feature = "postgres-no-provider", feature = "redis"))]
    pub(super) min_wait: crate::backend::patience::MinWait,
}

impl Storage {
    /// The backend, and the URL that it was made from.
    pub(super) fn open(mut self) -> Result<(Opened, Option<LockUrl>), ConfigError> {
        match (self.given()?, self.url.take().transpose()?) {
            (Some(_), Some(_)) => Err(ConfigError::new("set either a backend or a URL, not both")),
            (None, None) => Err(ConfigError::new(
                "a manager needs a backend or a URL, such as redis://host:6379?app=billing&env=prod, postgres://user@host/database?app=billing&env=prod or memory://",
            )),
            (Some(_), None) if self.sentinel_credentials.is_some() => Err(ConfigError::new(
                "sentinel_credentials requires a redis+sentinel:// URL",
            )),
            (Some(backend), None) => {
                self.refuse_settings_of_servers()?;
                Ok((backend, None))
            }
            (None, Some(text)) => {
                let source = self.url_of;
                let opened = read(&text).and_then(|url| Ok((self.backend_of(&url)?, Some(url))));
                opened.map_err(|error| match source {
                    Some(source) => ConfigError::new(format!("{source}: {error}")),
                    None => error,
                })
            }
        }
    }

    fn backend_of(self, url: &LockUrl) -> Result<Opened, ConfigError> {
        match &*url.scheme {
            "memory" => {
                self.refuse_settings_of_servers()?;
                Ok(Opened::without_database(Arc::new(MemoryBackend::from_url(
                    url,
                )?)))
            }
            NO_STORAGE => {
                self.refuse_settings_of_servers()?;
                Ok(Opened::without_database(Arc::new(NoStorage::from_url(
                    url,
                )?)))
            }
            "redis" | "rediss" | "redis+unix" | "redis+sentinel" | "rediss+sentinel"
            | "redis+cluster" | "rediss+cluster" | "redlock" | "rediss+redlock" => self.redis(url),
            _ if url.is_of_postgres() => self.postgres(url),
            scheme => Err(ConfigError::new(format!(
                "{scheme}:// is not a supported lock URL scheme; use {EXAMPLES}"
            ))),
        }
    }

    #[cfg(feature = "redis")]
    fn redis(self, url: &LockUrl) -> Result<Opened, ConfigError> {
        #[cfg(all(feature = "postgres-no-provider", not(feature = "tls-no-provider")))]
        if self.tls.is_some() {
            return Err(lock_url::without("rediss", "tls"));
        }
        let settings = redis_url::Settings {
            is_fsync_stated: self.read_fsync_statement()?,
            credentials: self.credentials,
            sentinel_credentials: self.sentinel_credentials,
            #[cfg(feature = "tls-no-provider")]
            tls: self.tls,
            confirm_replicas: self.confirm_replicas,
            min_wait: self.min_wait,
        };
        let (backend, database) = redis_url::open(url, settings)?;
        Ok(Opened { backend, database })
    }

    /// Whether the builder or the environment states that the servers have `appendfsync always`.
    #[cfg(feature = "redis")]
    fn read_fsync_statement(&self) -> Result<bool, ConfigError> {
        match super::variable::variable("LOCK_APPENDFSYNC")? {
            None => Ok(self.is_fsync_stated),
            Some(value) if value.eq_ignore_ascii_case("always") => Ok(true),
            Some(_) => Err(ConfigError::new(
                "LOCK_APPENDFSYNC can only be `always`, which states that your Redis servers have \
                 `appendfsync always` and `no-appendfsync-on-rewrite no`; unset it if they don't",
            )),
        }
    }

    #[cfg(not(feature = "redis"))]
    fn redis(self, url: &LockUrl) -> Result<Opened, ConfigError> {
        let feature = if url.scheme == "rediss" {
            "tls"
        } else {
            "redis"
        };
        Err(lock_url::without(&url.scheme, feature))
    }

    #[cfg(feature = "postgres-no-provider")]
    fn postgres(self, url: &LockUrl) -> Result<Opened, ConfigError> {
        if self.sentinel_credentials.is_some() || self.confirm_replicas.is_some() {
            return Err(ConfigError::new(
                "sentinel_credentials and confirm_replicas only apply to Redis; on PostgreSQL, \
                 use synchronous_standby_names to replicate locks",
            ));
        }
        let variable = super::variable::variable("LOCK_NEVER_PROMOTED")?.unwrap_or_default();
        let given = self.never_promoted.iter().map(String::as_str);
        let backend = PostgresBackend::from_url(
            url,
            self.credentials.as_ref(),
            self.tls.as_ref(),
            self.min_wait,
            NeverPromoted::new(given.chain(variable.split(',')))?,
        )?;
        Ok(Opened {
            database: backend.database().map(str::to_owned),
            backend: Arc::new(backend),
        })
    }

    #[cfg(not(feature = "postgres-no-provider"))]
    fn postgres(self, url: &LockUrl) -> Result<Opened, ConfigError> {
        Err(lock_url::without(&url.scheme, "postgres"))
    }

    /// The application's own backend, or that of its client.
    fn given(&mut self) -> Result<Option<Opened>, ConfigError> {
        #[cfg(feature = "redis")]
        if let Some(client) = &self.client {
            let is_fsync_stated = self.read_fsync_statement()?;
            let credentials = self.credentials.take();
            let backend = RedisBackend::from_client(client, credentials, is_fsync_stated)?;
            let database = client.get_connection_info().redis_settings().db();
            return Ok(Some(Opened {
                backend: Arc::new(backend),
                database: Some(database.to_string()),
            }));
        }
        if self.backend.is_some() && self.credentials.is_some() {
            return Err(ConfigError::new(
                "credentials can only be used with a server's URL or a client",
            ));
        }
        Ok(self.backend.take().map(Opened::without_database))
    }

    /// For a backend that would ignore them.
    fn refuse_settings_of_servers(&self) -> Result<(), ConfigError> {
        #[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
        if self.tls.is_some() {
            return Err(ConfigError::new(
                "TLS certificates require a rediss:// or postgres:// URL",
            ));
        }
        match self.confirm_replicas {
            Some(_) => Err(ConfigError::new(
                "confirm_replicas requires the URL of a single Redis with replicas, Sentinel or \
                 Cluster",
            )),
            None => Ok(()),
        }
    }
}

/// Reads a URL as people type it, and gives it the scheme that this crate uses.
pub(crate) fn read(text: &str) -> Result<LockUrl, ConfigError> {
    let text = lock_url::url_alone(text, &COMMANDS);
    let start = text.split("://").next().unwrap_or_default().to_lowercase();
    if let Some((_, what)) = OTHER_FORMS.iter().find(|(part, _)| start.contains(part)) {
        return Err(ConfigError::new(format!("the lock URL {what}")));
    }
    let mut url = LockUrl::parse(text, EXAMPLES)?;
    url.scheme = match &*url.scheme {
        "unix" => "redis+unix".to_owned(),
        scheme => scheme.replacen("valkey", "redis", 1),
    };
    // for every scheme, because one template of a URL may serve several storages
    #[cfg(feature = "redis")]
    url.ignore_empty(&redis_url::PARAMETERS);
    #[cfg(not(feature = "redis"))]
    url.parameters.retain(|(_, value)| !value.is_empty());
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(text: &str, storage: Storage) -> Result<LockUrl, ConfigError> {
        let url = Some(Ok(text.to_owned()));
        Ok(Storage { url, ..storage }.open()?.1.unwrap())
    }

    fn wrong(text: &str) -> String {
        open(text, Storage::default()).unwrap_err().to_string()
    }

    #[test]
    fn names_are_taken_out_of_the_query() {
        let url = read("redis://localhost/2?app=payments&env=test").unwrap();
        assert_eq!(url.app.as_deref(), Some("payments"));
        assert_eq!(url.environment.as_deref(), Some("test"));
        assert_eq!((&*url.path, url.parameters), ("/2", Vec::new()));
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
            let [typed, clean] = [typed, clean].map(|text| {
                let url = read(text).unwrap();
                (url.scheme, url.authority, url.path)
            });
            assert_eq!(typed, clean);
        }
    }

    #[cfg(feature = "redis")]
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
    #[cfg(not(feature = "redis"))]
    fn a_scheme_that_is_switched_off_names_its_feature() {
        assert!(wrong("redis://localhost").contains("feature `redis`"));
        assert!(wrong("redis+unix:///run/redis.sock").contains("feature `redis`"));
    }

    #[test]
    #[cfg(feature = "redis")]
    fn an_empty_parameter_of_any_storage_is_none() {
        let url = open("memory://?app=&env=&tls_ca=&db=", Storage::default()).unwrap();
        assert_eq!((url.app, url.environment), (None, None));
        assert!(wrong("memory://?ap=").contains("\"ap\""));
    }

    #[test]
    fn what_has_no_replicas_confirms_by_none() {
        for url in ["memory://", "redlock://a,b,c"] {
            let confirm_replicas = Some(1);
            let storage = Storage {
                confirm_replicas,
                ..Storage::default()
            };
            assert!(open(url, storage).is_err(), "{url}");
            assert!(open(&format!("{url}?confirm_replicas=1"), Storage::default()).is_err());
        }
    }

    #[test]
    fn the_scheme_is_checked_before_the_parameters() {
        assert!(wrong("localhost:6379").contains("redis://host:6379"));
        assert!(wrong("mysql://localhost?sslmode=require").contains("not a supported lock URL"));
        assert!(wrong("memory://?protocol=2").contains("\"protocol\""));
    }

    #[test]
    fn debug_shows_no_password() {
        let url = read("redis://u:secret@a/secret?pass=secret").unwrap();
        assert!(!format!("{url:?}").contains("secret"));
    }
}
