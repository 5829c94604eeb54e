//! The command line.

mod help;
mod restore;

use std::time::{Duration, SystemTime};

use clap::{Args, Parser, Subcommand};

pub(super) use restore::{CopyArguments, RecordArguments};

const EXAMPLES: &str = "\
Examples:
  export LOCK_URL='redis://host:6379?app=payments&env=prod'
  lockctl ls                                       all locks and their holders
  lockctl ls 'boleto:*'                            only matching keys
  lockctl ls --interrupted                         attempts whose outcome is unknown
  lockctl show boleto:42                           one lock's holder and queue
  lockctl show boleto:42 --value                   and its stored result's value
  lockctl results 'boleto:*'                       the stored results of `once`
  lockctl jobs                                     scheduled jobs, and whether they have run
  lockctl jobs run job:report                      run one now
  lockctl ls --database postgres://host/shop       include locks held by transactions
  lockctl --app billing --env staging ls           the locks of another app and environment
  lockctl release boleto:42 --owner 5f0c…          take it from a dead or stuck holder
  lockctl resolve --help                           how to record an attempt's outcome
  lockctl copy --from redis://old-host:6379        which results of another Redis are missing
  lockctl record --help                            how to store lost results from a CSV file
  lockctl init --help                              how to declare a Redis, so that payments start
  lockctl doctor                                   check the backend's configuration
  lockctl sweep --database postgres://host/shop    delete the expired rows of `within`
  lockctl ls --json | jq '.locks[] | select(.waiting > 0)'

Exit codes:
  0  success
  1  the backend couldn't be reached, or the output couldn't be written
     (ls, results, jobs: the list is incomplete; watch: the backend never replied;
     copy, record: a key or a server failed, or the output was closed, so repeat the command;
     init, retire: the replicas haven't confirmed the change, so repeat the command),
     or another host of the URL has replaced the primary of PostgreSQL that was found first
  2  invalid command line, no app or env, or a command that needs a backend on none://
     (copy, record: or a refused source, target or file; init, retire: or --app or --env differs
     from the URL's; retire: or the backend has no declaration)
  3  show: the lock has no holder and no waiters
     forget: there is no stored result, so nothing was changed
     jobs run, jobs forget: no job has this key
     resolve: the key is locked or isn't in the expected state, so nothing was changed
     release: this owner no longer holds the lock, so nothing was done
     copy, record: a key is still locked or running after --wait, or the source is empty
  4  doctor: there is a problem, or something couldn't be checked

It waits about 5 s for a connection and for each reply, but fails at once if a connection is refused
or a password is wrong. Each command's --help has its limits and its JSON.

Times are measured by the backend's clock, and dates are in UTC. A mark's expiry is its remaining
time added to this machine's clock. NO_COLOR=1 turns colours off.";

#[derive(Debug, Parser)]
#[command(
    name = "lockctl",
    version,
    about = "Shows who holds distributed locks, who is waiting for them, and why",
    after_help = EXAMPLES,
    max_term_width = 100
)]
pub(super) struct Arguments {
    #[command(flatten)]
    pub(super) storage: StorageArguments,
    /// Print JSON, for scripts
    #[arg(long, global = true)]
    pub(super) json: bool,
    #[command(subcommand)]
    pub(super) command: Command,
}

/// The storage and the system.
#[derive(Args, Clone, Debug)]
pub(super) struct StorageArguments {
    /// The backend: redis://user:password@host:6379/0, rediss://…,
    /// redis+sentinel://host,host/master, redis+cluster://host,host, redlock://host,host,host,
    /// postgres://user:password@host:5432/database, or none:// for a service that only uses `within`
    #[arg(long, env = "LOCK_URL", hide_env_values = true, global = true)]
    pub(super) url: Option<String>,
    /// The application that the locks belong to. Required, unless the URL's ?app= or LOCK_APP has it
    #[arg(long, global = true)]
    pub(super) app: Option<String>,
    /// The application's environment. Required, unless the URL's ?env= or LOCK_ENV has it
    #[arg(long, global = true)]
    pub(super) env: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List all locks that have a holder or waiters, or the keys of interrupted attempts
    #[command(after_long_help = help::LS)]
    Ls {
        /// Key pattern: `*` matches any text, and `?` matches one character
        #[arg(default_value = "*")]
        pattern: String,
        /// List the keys that have the mark of an interrupted attempt, but no result and no running attempt. Only reads the backend
        #[arg(long)]
        interrupted: bool,
        #[command(flatten)]
        database: DatabaseArguments,
    },
    /// Show one lock: its holder, its queue, why the first waiter isn't running, and any stored result or mark
    #[command(after_long_help = help::SHOW)]
    Show {
        /// The key, without app and environment: boleto:42
        key: String,
        /// Also print the stored value, which may contain personal data
        #[arg(long)]
        value: bool,
        #[command(flatten)]
        database: DatabaseArguments,
    },
    /// List and count the stored results of `once`
    #[command(after_long_help = help::RESULTS)]
    Results(ResultsArguments),
    /// List the scheduled jobs with their latest runs, or ask for a run
    #[command(after_long_help = help::JOBS)]
    Jobs {
        #[command(subcommand)]
        command: Option<JobsCommand>,
    },
    /// Like ls, but refresh until you press Ctrl-C
    Watch {
        /// Key pattern: `*` matches any text, and `?` matches one character
        #[arg(default_value = "*")]
        pattern: String,
        /// Refresh interval, such as 500ms or 2s
        #[arg(long, default_value = "1s", value_parser = duration)]
        every: Duration,
        /// Exit after this many updates
        #[arg(long)]
        times: Option<u64>,
        #[command(flatten)]
        database: DatabaseArguments,
    },
    /// Force-release a lock from the given owner, and hand it to the first waiter
    #[command(after_help = "\
If the lock has a different owner by now, nothing is released (exit code 3). If the old holder is
still alive, it stops at its next renewal, up to a third of its lease later. If it doesn't renew,
it runs until its lease expires. Until then two calls can run concurrently, and only a database
that compares fencing tokens rejects the older one. A dead holder's lock expires with its lease.

Example:
  lockctl show boleto:42
  lockctl release boleto:42 --owner 5f0c3f9a2c7e4f0fa0d1b1c6f3a2d4e5")]
    Release {
        /// The key, without app and environment: boleto:42
        key: String,
        /// The owner token, as printed by `show` and `ls`
        #[arg(long)]
        owner: String,
    },
    /// Record whether an interrupted attempt has done its work, and clear its mark; or correct a stored value
    #[command(
        override_usage = "lockctl resolve [OPTIONS] <KEY> <--done [JSON]|--not-done --expires <TIME>>",
        after_help = "\
Follow these steps in order, or the next call may pay a second time:
  1. Run `ls --interrupted`, which prints when the attempt started, its values, and both commands.
  2. Wait until the attempt's request can't arrive any more.
  3. Ask your bank what happened. An empty lookup doesn't prove that nothing did, because it can lag
     or leave out scheduled payments. If in doubt, leave the mark.
  4. If it was done, first write the rows that the function would have written, because it won't
     run again, and no list or reconciling job sees the key afterwards. With `transaction`, they
     were rolled back, unless `show KEY --database URL --value` prints a result. Then it has
     committed, so write nothing, and give --done that value.
  5. Run the command from step 1: --done if it was done, also with `transaction`, and --not-done
     only if it never will be, because the next retry then runs. --expires keeps the command from
     settling a newer mark. With \"forever\", that time is a century away.

The result belongs to the mark's request, so a retry with another fingerprint gets OtherRequest. A
mark of `record` doesn't know its request, so a function with a fingerprint gets NoResult for its
result, as after `record --value`.

The JSON must have the type that the function stores, which is the T of its Result<T, E>: null for
(), [201, value] for a status with a value, and a whole response behind `impl IntoResponse`. lockctl
can't check that, and retries get an error if it doesn't fit. Keys of the Idempotency-Key layer take
--done alone.

--replace corrects a value in one step, so no retry can run in between. The result keeps its TTL,
its function's name and its fingerprint, so never use it for another function's result. Don't use it
for a result that `within` or `transaction` has committed, which is in your database, because it
would only change the backend's copy. With --json, the old value goes to standard error.

Exit code 3: nothing was changed, because the key is locked, has a result, has no mark, or has
another mark than --expires names. With --replace: it is locked, or its result is missing or has
just changed. After exit code 1 the answer may have been recorded, so check with `show`, or repeat
--replace.

Examples:
  lockctl ls --interrupted
  lockctl resolve boleto:42 --done '{\"receipt\":\"r-7\",\"cents\":1500}' --expires 2127-01-07T14:01:55Z
  lockctl resolve boleto:42 --done '{\"receipt\":\"r-7\",\"cents\":1050}' --replace
  lockctl resolve boleto:43 --not-done --expires 2127-01-07T14:03:09Z"
    )]
    Resolve {
        /// The key as `ls --interrupted` prints it, including escapes: boleto:42
        key: String,
        #[command(flatten)]
        answer: Answer,
        /// Only resolve a mark that expires within two seconds of this time, as `ls --interrupted` printed it
        #[arg(long, value_name = "TIME", value_parser = expiry)]
        expires: Option<SystemTime>,
        /// Correct the value of a key that has a result already, after printing the old one
        #[arg(long, conflicts_with_all = ["not_done", "expires"])]
        replace: bool,
    },
    /// Delete a stored `once` result, so that the next call runs again
    #[command(after_help = "\
A key that only has the mark of an interrupted attempt stays as it is, so use `resolve` for that. To
correct a value, use `resolve --replace`, because after `forget` the next retry repeats the work.

Exit code 3: there is no stored result.")]
    Forget {
        /// The key as it appears in logs, including escapes: boleto:42, or boleto:a%3Ab for the value a:b
        key: String,
        #[command(flatten)]
        database: DatabaseArguments,
    },
    /// Copy the results and marks of `once` that this backend lacks from a Redis
    Copy(CopyArguments),
    /// Store a result or a mark of `once` for each row of a CSV file, when no server has them any more
    Record(RecordArguments),
    /// Declare a Redis for one app and env, so that calls with "refuse" start on it
    #[command(after_help = help::INIT)]
    Init,
    /// Keep calls with "refuse" off a Redis, app or env that you leave
    #[command(after_help = help::RETIRE)]
    Retire,
    /// Print the SQL that `within`, `transaction` and postgres:// need
    #[command(after_help = "\
Without a number, the SQL skips the migrations that are already applied, so it is safe to repeat,
also beside a running service. It skips the optional migration 6 with a notice if it can't apply it.
Don't add psql's -1, because the tables would then stay locked until its COMMIT arrives.

With --reapply, it restores tables and functions that were dropped, modified, or reverted by an
older migration. After a table was dropped, grant your roles their permissions again.

A numbered migration is for your own migration tool. Run it from one place only, and commit it
alone, because calls wait for the tables that it has locked until its transaction ends.

Examples:
  lockctl schema | psql -v ON_ERROR_STOP=1 \"$DATABASE_URL\"
  lockctl schema --reapply | psql -v ON_ERROR_STOP=1 \"$DATABASE_URL\"
  lockctl schema 1 > migrations/0007_lockruntime_1.sql
  lockctl schema --within > migrations/0007_lockruntime.sql")]
    Schema {
        /// Print only the migration with this number
        number: Option<u16>,
        /// Print only the short file that is enough for `within`
        #[arg(long, conflicts_with = "number")]
        within: bool,
        /// Also apply the migrations that are already applied, to repair the schema
        #[arg(long, conflicts_with_all = ["number", "within"])]
        reapply: bool,
    },
    /// Check whether the backend is suitable for locks: version, memory, persistence, replicas, clock, permissions, expiry, round trip
    #[command(after_long_help = help::DOCTOR)]
    Doctor {
        #[command(flatten)]
        database: DatabaseArguments,
    },
    /// Delete the expired rows of `within` and `transaction`, for all apps and environments. Doesn't need --url
    #[command(after_long_help = help::SWEEP)]
    Sweep {
        #[command(flatten)]
        database: DatabaseArguments,
    },
    /// Benchmark locks on this backend, using separate keys, lockctl-bench:…
    Bench {
        /// How many locks to acquire and release
        #[arg(long, default_value_t = 500)]
        count: u32,
    },
    /// Serve a live web dashboard (feature `dashboard`)
    #[command(after_long_help = help::SERVE)]
    Serve(Page),
    /// Print completions for a shell: bash, zsh, fish, …
    #[command(after_help = "Example: lockctl completions bash > /etc/bash_completion.d/lockctl")]
    Completions {
        /// The shell to generate completions for
        shell: clap_complete::Shell,
    },
}

impl Command {
    pub(super) fn is_about_marks(&self) -> bool {
        matches!(
            self,
            Self::Ls {
                interrupted: true,
                ..
            } | Self::Resolve { .. }
                | Self::Copy(_)
                | Self::Record(_)
        )
    }

    /// The URL of `--database`, if the command takes one and has got one.
    pub(super) fn database(&self) -> Option<&str> {
        match self {
            Self::Ls { database, .. }
            | Self::Watch { database, .. }
            | Self::Show { database, .. }
            | Self::Results(ResultsArguments { database, .. })
            | Self::Forget { database, .. }
            | Self::Doctor { database }
            | Self::Sweep { database } => database.url(),
            Self::Jobs { .. }
            | Self::Release { .. }
            | Self::Resolve { .. }
            | Self::Copy(_)
            | Self::Record(_)
            | Self::Init
            | Self::Retire
            | Self::Schema { .. }
            | Self::Bench { .. }
            | Self::Serve(_)
            | Self::Completions { .. } => None,
        }
    }
}

/// What to do with one job.
#[derive(Debug, Subcommand)]
pub(super) enum JobsCommand {
    /// Ask for a run with fresh attempts, which an instance starts within a minute
    Run {
        /// The job's key, as `lockctl jobs` lists it: job:report
        key: String,
    },
    /// Delete the status of a job that you have removed from your service
    Forget {
        /// The job's key, as `lockctl jobs` lists it: job:report
        key: String,
    },
}

/// Which results to list, and how much of them.
#[derive(Args, Debug)]
pub(super) struct ResultsArguments {
    /// Key pattern: `*` matches any text, and `?` matches one character
    #[arg(default_value = "*")]
    pub(super) pattern: String,
    /// Also print the stored values, which may contain personal data
    #[arg(long, visible_alias = "value")]
    pub(super) values: bool,
    /// Print only how many results there are
    #[arg(long, conflicts_with = "values")]
    pub(super) count: bool,
    #[command(flatten)]
    pub(super) database: DatabaseArguments,
}

/// What an interrupted attempt has done.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(super) struct Answer {
    /// The work was done, so retries get this value. Without one, they get the error NoResult
    #[arg(long, value_name = "JSON", allow_negative_numbers = true)]
    #[expect(
        clippy::option_option,
        reason = "clap's type for an option with an optional value"
    )]
    pub(super) done: Option<Option<String>>,
    /// The work wasn't done and never will be, so the next call runs the function. Requires --expires
    #[arg(long)]
    not_done: bool,
}

/// Where functions with `within` or `transaction` store their results.
#[derive(Args, Debug)]
pub(super) struct DatabaseArguments {
    /// The database used by `within` or `transaction`: postgres://user:password@host:5432/database
    #[arg(
        long,
        env = "LOCK_DATABASE_URL",
        hide_env_values = true,
        value_name = "URL"
    )]
    database: Option<String>,
}

impl DatabaseArguments {
    /// An empty URL comes from a variable that isn't set.
    pub(super) fn url(&self) -> Option<&str> {
        self.database.as_deref().filter(|url| !url.is_empty())
    }
}

/// How to serve the page.
#[derive(Args, Debug)]
pub(super) struct Page {
    /// The address to listen on. The default only accepts local connections
    #[arg(long, default_value = "127.0.0.1:7437")]
    pub(super) listen: std::net::SocketAddr,
    /// Also accept requests for this host name. IP addresses and localhost always work. Can be repeated
    #[arg(long)]
    pub(super) host: Vec<String>,
    /// Allow anyone who can open the dashboard to release locks
    #[arg(long)]
    pub(super) allow_release: bool,
}

fn expiry(text: &str) -> Result<SystemTime, String> {
    humantime::parse_rfc3339(text).map_err(|error| {
        format!(
            "{error}; give the time in UTC as `ls --interrupted` printed it, such as \
             2127-01-07T14:03:09Z"
        )
    })
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let mut units = text.split(|c: char| !c.is_alphabetic());
    if let Some(unit) = units
        .find(|unit| ["M", "month", "months", "y", "yr", "yrs", "year", "years"].contains(unit))
    {
        return Err(format!(
            "the unit {unit} is ambiguous; use m for minutes, or d for days"
        ));
    }
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

fn duration(text: &str) -> Result<Duration, String> {
    let every = parse_duration(text)?;
    if every < Duration::from_millis(50) {
        return Err("the interval must be at least 50ms".to_owned());
    }
    Ok(every)
}
