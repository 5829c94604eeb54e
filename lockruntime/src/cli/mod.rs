//! The program `lockctl`, as a library for its tests. Not for applications.

mod advice;
mod args;
mod bench;
mod copy;
mod database;
mod declaration;
mod doctor;
mod hosts;
mod interrupted;
mod jobs;
mod locks;
mod names;
mod pattern;
mod record;
mod release;
mod render;
mod replace;
mod resolve;
mod restore;
mod results;
mod schema;
mod serve;
mod show;
mod sweep;
mod table_lock;
mod transaction_table;
mod transactions;

use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write};
use std::time::Duration;

use clap::{CommandFactory, Parser};

use crate::backend::declaration::DeclarationRequest;
use crate::error::ConfigError;
use crate::manager::LockManager;
use crate::report::{Advice, explain};
use args::{Arguments, Command, StorageArguments};

/// Success.
pub const SUCCESS: u8 = 0;
/// The storage, or one of its servers, didn't reply.
pub const NO_REPLY: u8 = 1;
/// The command line is wrong.
pub const USAGE_ERROR: u8 = 2;
/// Nobody holds the lock, or somebody else does.
pub const NOT_HELD: u8 = 3;
/// `doctor` found a problem.
pub const PROBLEM: u8 = 4;

/// How long a command waits for a connection or a reply. A service's timeouts are too short for an
/// operator, who may connect through a tunnel, and to a server that is in trouble.
const MIN_WAIT: Duration = Duration::from_secs(5);

/// What a command that needs a storage says on `none://`.
const NO_STORAGE: &str = "none:// has no backend, because `within` keeps its locks in PostgreSQL: \
    only ls, watch, show, results, forget, doctor and sweep are available, with --database URL";

/// What a command for marks says on `none://`.
const NO_MARKS: &str = "none:// has no backend, so it has no marks or results; to see \
    a claim or a result of `within`, use lockctl show KEY --database URL";

const NO_CLAIMS: &str = "--interrupted only lists the backend's marks, so it can't be used with \
    --database; to see a claim, use lockctl show KEY --database URL";

/// The program's output.
pub struct Screen<'a> {
    out: &'a mut dyn Write,
    complaints: &'a mut dyn Write,
    /// It is a terminal that can be cleared.
    pub redraws: bool,
    /// It shows colours.
    pub colored: bool,
    /// Standard error is a terminal, which can show a counter.
    pub shows_progress: bool,
    json: bool,
    advice: Advice,
}

impl fmt::Debug for Screen<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Screen").finish_non_exhaustive()
    }
}

impl<'a> Screen<'a> {
    /// An output that isn't a terminal.
    pub fn new(out: &'a mut dyn Write, complaints: &'a mut dyn Write) -> Self {
        Self {
            out,
            complaints,
            redraws: false,
            colored: false,
            shows_progress: false,
            json: false,
            advice: Advice::default(),
        }
    }

    /// Where a sentence for people goes, so that it doesn't break the JSON.
    fn notes(&mut self) -> &mut dyn Write {
        if self.json { self.complaints } else { self.out }
    }
}

/// Why a command ended early.
enum Stop {
    /// The output was closed.
    Closed,
    /// The error message and the exit code.
    Failed(String, u8),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::Closed
        } else {
            Self::Failed(
                format!("failed to start or to write the output: {error}"),
                NO_REPLY,
            )
        }
    }
}

impl From<ConfigError> for Stop {
    fn from(error: ConfigError) -> Self {
        Self::Failed(explain(&error), USAGE_ERROR)
    }
}

impl From<crate::error::BackendError> for Stop {
    fn from(error: crate::error::BackendError) -> Self {
        Self::Failed(explain(&error), NO_REPLY)
    }
}

impl From<crate::error::LockError> for Stop {
    fn from(error: crate::error::LockError) -> Self {
        let misused = matches!(
            error,
            crate::error::LockError::InvalidKey { .. } | crate::error::LockError::Misuse { .. }
        );
        Self::Failed(
            explain(&error),
            if misused { USAGE_ERROR } else { NO_REPLY },
        )
    }
}

type Outcome = Result<u8, Stop>;

/// Runs the program and returns its exit code. The first argument is the program's name.
pub fn run(args: impl IntoIterator<Item = OsString>, mut screen: Screen<'_>) -> u8 {
    let line = match Arguments::try_parse_from(args) {
        Ok(line) => line,
        Err(error) => {
            let (to, code) = if error.use_stderr() {
                (screen.complaints, USAGE_ERROR)
            } else {
                (screen.out, SUCCESS)
            };
            // A space in an unquoted URL makes its password an argument, which clap quotes.
            for line in error.render().to_string().lines() {
                // The help has examples of URLs, which stay whole.
                let line = if code == SUCCESS {
                    line.to_owned()
                } else {
                    render::hide_login(line)
                };
                // the output may have been closed
                drop(writeln!(
                    to,
                    "{}",
                    crate::net::lock_url::slipped::hide_password(&line)
                ));
            }
            return code;
        }
    };
    screen.json = line.json;
    // The classic console prints escape sequences as text until a program turns them on. Terminals
    // such as Git Bash's aren't consoles, but set `TERM`.
    #[cfg(windows)]
    if screen.redraws
        && anstyle_query::windows::enable_ansi_colors() != Some(true)
        && !anstyle_query::term_supports_ansi_color()
    {
        screen.redraws = false;
        screen.colored = false;
    }
    match act(line, &mut screen) {
        Ok(code) => code,
        Err(Stop::Closed) => SUCCESS,
        Err(Stop::Failed(message, code)) => {
            drop(writeln!(
                screen.complaints,
                "lockctl: {}",
                render::clean(&message)
            ));
            code
        }
    }
}

fn act(line: Arguments, screen: &mut Screen<'_>) -> Outcome {
    if let Command::Completions { shell } = line.command {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut Arguments::command(), "lockctl", &mut script);
        screen.out.write_all(&script)?;
        return Ok(SUCCESS);
    }
    if let Command::Schema {
        number,
        within,
        reapply,
    } = line.command
    {
        return match within {
            true => schema::within(screen),
            false => schema::schema(number, reapply, screen),
        };
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let code = runtime.block_on(async {
        if let Command::Sweep { database } = &line.command {
            return sweep::sweep(database.url(), screen).await;
        }
        names::require(&line.storage).await?;
        let is_about_declaration = matches!(line.command, Command::Init | Command::Retire);
        if is_about_declaration {
            names::require_agreement(&line.storage)?;
        }
        let locks = manager(&line.storage)?;
        if !locks.has_storage() && line.command.is_about_marks() {
            return Err(Stop::Failed(NO_MARKS.to_owned(), USAGE_ERROR));
        }
        let database = line.command.database().map(str::to_owned);
        if !locks.has_storage() && database.is_none() && !is_about_declaration {
            return Err(Stop::Failed(NO_STORAGE.to_owned(), USAGE_ERROR));
        }
        let database = database.as_deref();
        // LOCK_DATABASE_URL is meant for other commands, while the option asks for claims.
        if line.command.is_about_marks() && !advice::database(database).is_empty() {
            return Err(Stop::Failed(NO_CLAIMS.to_owned(), USAGE_ERROR));
        }
        screen.advice = advice::for_run(&line.storage, locks.system());
        if !is_about_declaration && !matches!(line.command, Command::Doctor { .. }) {
            hosts::require_leader(&locks, screen).await?;
        }
        match line.command {
            Command::Ls {
                pattern,
                interrupted: true,
                ..
            } => interrupted::list(&locks, all_if_empty(&pattern), screen).await,
            Command::Ls { pattern, .. } => {
                locks::list(&locks, all_if_empty(&pattern), database, screen).await
            }
            Command::Watch {
                pattern,
                every,
                times,
                ..
            } => {
                locks::watch(
                    &locks,
                    all_if_empty(&pattern),
                    database,
                    every,
                    times,
                    screen,
                )
                .await
            }
            Command::Show { key, value, .. } => {
                show::show(&locks, &key, value, database, screen).await
            }
            Command::Results(arguments) => results::list(&locks, &arguments, screen).await,
            Command::Jobs { command } => jobs::jobs(&locks, command, screen).await,
            Command::Release { key, owner } => release::release(&locks, &key, &owner, screen).await,
            Command::Forget { key, .. } => release::forget(&locks, &key, database, screen).await,
            Command::Resolve {
                key,
                answer,
                replace: true,
                ..
            } => replace::replace(&locks, &key, &answer, screen).await,
            Command::Resolve {
                key,
                answer,
                expires,
                ..
            } => resolve::resolve(&locks, &key, &answer, expires, screen).await,
            Command::Copy(arguments) => copy::copy(&locks, &arguments, screen).await,
            Command::Record(arguments) => record::record(&locks, &arguments, screen).await,
            Command::Init => declaration::change(&locks, DeclarationRequest::Declare, screen).await,
            Command::Retire => {
                declaration::change(&locks, DeclarationRequest::Retire, screen).await
            }
            Command::Doctor { .. } => doctor::doctor(&locks, database, screen).await,
            Command::Bench { count } => {
                bench::bench([&locks, &manager(&line.storage)?], count, screen).await
            }
            Command::Serve(page) => serve::serve(locks, page, screen).await,
            Command::Completions { .. } | Command::Schema { .. } | Command::Sweep { .. } => {
                Ok(SUCCESS)
            }
        }
    })?;
    screen.out.flush()?;
    Ok(code)
}

/// An empty pattern comes from a variable that isn't set.
fn all_if_empty(pattern: &str) -> &str {
    if pattern.is_empty() { "*" } else { pattern }
}

fn manager(storage: &StorageArguments) -> Result<LockManager, Stop> {
    let Some(url) = storage.url.as_ref().filter(|url| !url.is_empty()) else {
        let message = "no backend specified; use --url redis://host:6379, or set LOCK_URL. If \
                       your service only uses `within`, the URL is 'none://?app=APP&env=ENV'";
        return Err(Stop::Failed(message.to_owned(), USAGE_ERROR));
    };
    let mut builder = LockManager::builder().url_of("--url or LOCK_URL", url);
    if let Some(app) = &storage.app {
        builder = builder.app(app);
    }
    if let Some(environment) = &storage.env {
        builder = builder.environment(environment);
    }
    Ok(builder.override_names().min_wait(MIN_WAIT).build()?)
}
