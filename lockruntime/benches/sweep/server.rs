//! The server that all cells of a backend share.

use std::time::Duration;

use lockruntime::LockManager;
use tests::RedisServer;
use tests::postgres::PostgresServer;

use crate::control;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    Redis,
    Postgres,
}

/// A server, or a link to it.
#[derive(Clone, Copy)]
pub(crate) struct Address {
    pub(crate) backend: Backend,
    pub(crate) port: u16,
}

impl Address {
    pub(crate) fn url(self) -> String {
        match self.backend {
            Backend::Redis => format!("redis://127.0.0.1:{}", self.port),
            Backend::Postgres => format!("postgres://postgres@127.0.0.1:{}/postgres", self.port),
        }
    }
}

pub(crate) enum Server {
    Redis(Box<RedisServer>),
    Postgres(PostgresServer),
}

impl Server {
    pub(crate) fn start(backend: Backend) -> Self {
        match backend {
            Backend::Redis => {
                let server = RedisServer::start_durable();
                tests::lockctl::init(&format!("redis://{}?app=shop&env=prod", server.address()));
                Self::Redis(Box::new(server))
            }
            // Each running cell has a manager with its own pool.
            Backend::Postgres => Self::Postgres(PostgresServer::start(&["max_connections=1500"])),
        }
    }

    pub(crate) fn address(&self) -> Address {
        let (backend, port) = match self {
            Self::Redis(server) => (Backend::Redis, server.port()),
            Self::Postgres(server) => (Backend::Postgres, server.port()),
        };
        Address { backend, port }
    }

    /// The kit's database has today's schema, but a release should be measured on its own.
    pub(crate) async fn create_tables(&self) {
        let Self::Postgres(server) = self else { return };
        server.sql("postgres").run(control::CREATE_TABLE);
        let url = format!("{}?app=shop&env=prod", self.address().url());
        let locks = LockManager::from_url(&url).expect("the URL is valid");
        locks.migrate().await.expect("the server runs");
        locks.shutdown(Duration::from_secs(5)).await;
    }
}
