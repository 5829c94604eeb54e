//! A service on a host with limits. It answers each command on stdin with `ok` or an error.
//!
//! Any panic ends it, as with `panic = "abort"`.

use std::error::Error;

use lockruntime::LockManager;
use rustix::process::{Resource, geteuid, getrlimit, setrlimit};
use tests::timing;

/// A user without a name. The limit on threads doesn't apply to root.
const UNKNOWN_USER: u32 = 54_321;

async fn obey(command: &str, manager: &mut Option<LockManager>) -> Result<(), Box<dyn Error>> {
    let (verb, argument) = command.split_once(' ').unwrap_or((command, ""));
    let locks = manager.as_ref().ok_or("there is no manager");
    match verb {
        "build" => *manager = Some(tests::server::named_builder(argument).build()?),
        "deny" | "allow" => {
            let resource = match argument {
                "threads" => Resource::Nproc,
                _ => Resource::Nofile,
            };
            let mut limit = getrlimit(resource);
            limit.current = if verb == "deny" {
                Some(0)
            } else {
                limit.maximum
            };
            setrlimit(resource, limit)?;
        }
        "lock" => locks?.lock("guest").run(async || {}).await?,
        "try" => locks?.lock("guest").try_acquire().await?.release().await?,
        "wait" => {
            let request = locks?.lock("guest").wait(timing::timeout());
            request.run(async || {}).await?;
        }
        "health" => drop(locks?.health().await?),
        _ => return Err("there is no such command".into()),
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stdout, reason = "the test reads the answers there")]
async fn main() {
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(101);
    }));
    if geteuid().is_root() {
        #[expect(unsafe_code, reason = "only libc changes the user of all threads")]
        let status = unsafe { libc::setuid(UNKNOWN_USER) };
        assert_eq!(status, 0);
    }
    let mut manager = None;
    for command in std::io::stdin().lines().map_while(Result::ok) {
        match obey(&command, &mut manager).await {
            Ok(()) => println!("ok"),
            Err(error) => println!("{error:#}"),
        }
    }
}
