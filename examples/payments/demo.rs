//! What only the example needs: temporary servers, and requests to itself.

use std::error::Error;
use std::net::SocketAddr;
use std::{env, io};

use examples::{Call, Server};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub(crate) struct Urls {
    pub(crate) database: String,
    pub(crate) locks: String,
    _servers: Vec<Server>,
}

impl Urls {
    pub(crate) fn from_env_or_start() -> io::Result<Self> {
        let given = |name| env::var(name).ok().filter(|url| !url.is_empty());
        let mut servers = Vec::new();
        let mut url = |name, start: fn(u16) -> io::Result<Server>, scheme, query| {
            if let Some(url) = given(name) {
                return Ok(url);
            }
            let port = Server::free_port()?;
            servers.push(start(port)?);
            let url = format!("{scheme}127.0.0.1:{port}{query}");
            println!("started a temporary server: {name}={url}");
            io::Result::Ok(url)
        };
        let postgres = |port| Server::postgres(port, &[]);
        Ok(Self {
            database: url("DATABASE_URL", postgres, "postgres://postgres@", "")?,
            locks: url(
                "LOCK_URL",
                |port| Server::redis(port)?.declare("payments", "demo"),
                "redis://",
                "?app=payments&env=demo",
            )?,
            _servers: servers,
        })
    }
}

pub(crate) fn is_requested() -> Result<bool, String> {
    match env::args().skip(1).find(|argument| argument != "--demo") {
        Some(other) => Err(format!(
            "unknown argument {other:?}; the only one is --demo"
        )),
        None => Ok(env::args().len() > 1),
    }
}

pub(crate) fn print_commands(address: SocketAddr) {
    println!(
        r#"listening on {address}; try each of these twice, and stop with Ctrl-C:
  curl {address}/boletos/42/pay --json '{{"amount": 990}}'
  curl {address}/transfers/1 --json '{{"from": "anna", "to": "bruno", "amount": 500}}'
  curl {address}/books"#
    );
}

/// Sends the requests, and checks their responses. Dropping `_stop` stops the service.
pub(crate) async fn run(
    address: SocketAddr,
    _stop: oneshot::Sender<()>,
) -> Result<(), Box<dyn Error>> {
    // new ids, because a database that you have named keeps the old ones
    let id = std::time::UNIX_EPOCH.elapsed()?.as_millis() * 10;
    let pay = format!("/boletos/{id}/pay");
    let transfer = |from: &str, to: &str, amount: u32| {
        format!(r#"{{"from": "{from}", "to": "{to}", "amount": {amount}}}"#)
    };
    let steps = [
        (pay.clone(), r#"{"amount": 990}"#.to_owned(), 200),
        (pay, r#"{"amount": 5}"#.to_owned(), 422),
        (
            format!("/transfers/{id}"),
            transfer("anna", "bruno", 500),
            204,
        ),
        // Bruno has this much only if he has got Anna's money
        (
            format!("/transfers/{}", id + 1),
            transfer("bruno", "anna", 10_500),
            204,
        ),
        // and a cent only if he has got it more than once
        (
            format!("/transfers/{}", id + 2),
            transfer("bruno", "anna", 1),
            422,
        ),
        (
            format!("/transfers/{}", id + 3),
            transfer("anna", "bruno", 10_000),
            204,
        ),
    ];
    for (path, json, expected) in steps {
        let mut calls = JoinSet::new();
        for _ in 0..5 {
            calls.spawn(Call::post(address, &path, &json).await?.response());
        }
        let mut responses = Vec::new();
        for response in calls.join_all().await {
            responses.push(response.map(|response| (response.status, response.content))?);
        }
        responses.dedup();
        let [(status, content)] = &responses[..] else {
            return Err(format!("{path} got different responses: {responses:?}").into());
        };
        println!("5 times at once: POST {path} {json}\n    all got {status} {content}");
        if *status != expected {
            return Err(format!("{path} should have got {expected}").into());
        }
    }
    Ok(())
}
