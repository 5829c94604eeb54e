//! The command lines of `copy` and `record`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::manager::LONGEST_TTL;

const DEFAULT_WAIT: &str = "35s";

/// What both commands do when they are repeated, and their report.
const REPORT_HELP: &str = "\
A key that is locked on the target, or whose attempt still runs on the source, is tried again after
all others, for as long as --wait allows. With your service stopped, this never replaces a result, so
you can interrupt and repeat it. A killed run leaves a few keys locked for 10 s. Resolve marks only
after your last run, because a repeat undoes `resolve --not-done` and `forget`. On a Redis that is
still in use, it can replace a late result that arrives within the same round trip; retries still
don't run. It warns if the target evicts keys. If the target keeps refusing a large value, it gets
the result without that value, so retries get \"Already done\", and the report lists that key, with
code 1.

Exit codes:
  0  every key was handled. Without --write, the last line says whether there is anything to write.
     What expires within a second counts as expired
  1  a key or a server failed, a Redis was replaced during the run (which only shows with +info),
     or the output was closed. Fix the cause, and repeat the command
  2  the command line, a backend or the file was refused, and nothing was written
  3  after --wait, a key is still locked on the target, or an attempt is still running on the source
     and was copied as a mark: stop its instance, and repeat the command. Or the source is empty

With --json, the report has `write`, `source`, `target`, `warnings`, `keys`, `counts`, `gaps` and
`complete`. Each entry of `keys` has a `key`, its decoded `values`, the `startedAt` of a mark on the
source or null, a `reason`, and one of these as its `problem`: mayHaveRunTwice, hadMark, locked,
running, valueDropped or failed. `counts` has `results` and `marks`, which were or would be written,
and `hadResult`, `hadMark`, `expired`, `locked` and `failed`.";

const COPY_HELP: &str = "\
Without --write, this changes nothing, and prints what it would do. The target is the backend of
--url or LOCK_URL. First stop every instance that uses either side, or retries pay again before their
results arrive. They may only keep running if neither side is declared, and every function that pays
has \"refuse\".

It copies every result byte for byte with its remaining TTL, including the responses of the
Idempotency-Key layer and the periods of jobs, and every mark. Its time grows with their number, but
its memory doesn't. Results of several megabytes need a link of well over 250 kB/s. A result that has
lost its TTL is listed as failed, until you give it one.

The source is only read, so it may be full or lack its replicas, but its user needs a service's
permissions. End a CLIENT PAUSE WRITE first, which holds these reads too, and let a resharding
finish, because a scan can miss a moving slot. It can't be one node of a cluster, a replica, the
target itself (by its run_id), or PostgreSQL, which doesn't keep the names of all its results' keys.

If another deployment has used the source's app and env, never copy from it: its results would
suppress your real payments with the same keys, and this command can't tell.

  The source has  The target has  This command         May have run twice
  a result        a result        keeps the target's   if they differ
  a result        a mark          replaces the mark    yes
  a mark          a result        keeps the result     yes
  a mark          a mark          keeps the later end  if their requests differ, or their
                                                       ends are over 2 s apart

A mark on the target keeps its fingerprint. If it has none, as after `record`, it gets the source's.

Save the list of keys that \"may have run twice\", because a repeat no longer finds a mark that was
replaced. It doesn't change the exit code, and is no proof either way: equal values hide a second
run, and a mark from a replica or a backup, or one that you have settled as done, shows a false one.

Examples:
  lockctl copy --from redis://10.0.0.2:6379
  lockctl copy --from redis://10.0.0.2:6379 --write";

const RECORD_HELP: &str = "\
Without --write, this changes nothing, and prints what it would do. Compare the first keys, the app
and the env that it prints with your service's, because a key that differs in one character protects
nothing. Stop your service first, unless Redis isn't declared and every function that pays has
\"refuse\". Run `copy` before this. A repeat corrects neither a value nor a TTL.

Cells must hold the final values, as they are after the attribute's `with` and after any method in a
placeholder, because `record` evaluates neither. Export the file as CSV: PostgreSQL's text format
doubles backslashes, so use COPY with (FORMAT csv, HEADER).

The file may have up to 1 GiB, and is checked as a whole before the first write. Its header is the
first row that names each placeholder, in any case. Cells may be separated by commas, semicolons or
tabs, and the header or the rows may end with one more separator. The cells that are used must be
UTF-8, unless the file is UTF-16 with a BOM. Empty rows, repeated rows and a title are skipped, so
check the count of distinct keys. Export ids as text, because a spreadsheet rounds long numbers, and
nothing shows that it has dropped leading zeros.

Where a file could mean two things, this stops, and names the line and the cause:
  - a row above the header that is as full as the table's, or a second header that differs, as
    after sorting or joining files. Delete a title above a single column
  - a missing id (empty, NULL, \\N, NaN, None, #N/A, #N/D), or text such as Total in a column that
    is mostly numbers. Record real ids of both kinds, such as 42 and 42/1, from separate files
  - an id that a spreadsheet has changed: 2.37909E+46, 42.0, '007, or long ids that all have only
    zeros after their 15th digit
  - an id with a control character, or with spaces that may belong to it. Unquoted spaces are
    dropped around a number, or if the header has them too
  - a quote that isn't closed or encloses other rows, a row with another number of cells, or a key
    with two values

--value names a column of JSON, with the type that the function stores: see `resolve --help`.
Without it, retries don't run, and get the error \"Already done\". A result replaces a mark, and
the report lists those keys.

--interrupted stores marks, which you then list and resolve. A key that has a mark keeps it. A new
mark expires one TTL from now, and has no start time.

What it can't do:
  - `within` and `transaction` keep their results in your database. Don't record their keys, because
    that protects nothing with `within`, and hides the true results of `transaction`. The exception
    is in \"Receipts whose rows are lost\" in guide::recovery.
  - The Idempotency-Key layer hashes its keys, so only `copy` brings its responses back.
  - It doesn't know a row's request, so a function with a fingerprint gets \"Already done\" instead
    of the value. Your service can read the value, and check its owner and amount itself: see
    \"Serving recorded results\" in guide::lasting_results.
  - It shortens keys of over 512 bytes. If your service has its own key_limit, its long keys differ.

Examples, for functions with once = \"forever\". With a shorter --ttl than the function's, retries pay
again after it:
  lockctl record 'boleto:<id>' charges.csv --ttl forever --value receipt
  lockctl record 'boleto:<id>' charges.csv --ttl forever --value receipt --write
  lockctl record 'order:<order.id>' unknown.csv --ttl forever --interrupted --write";

#[derive(Args, Debug)]
#[command(after_long_help = format!("{COPY_HELP}\n\n{REPORT_HELP}"))]
pub(in crate::cli) struct CopyArguments {
    /// The source: one Redis, Sentinel or Cluster. It has the target's app and env, unless its URL names others
    #[arg(long, value_name = "URL")]
    pub(in crate::cli) from: String,
    /// Allow a source with another app or env, if only your own service has used those
    #[arg(long)]
    pub(in crate::cli) across_names: bool,
    /// Write to the target, instead of only printing what would be done
    #[arg(long)]
    pub(in crate::cli) write: bool,
    /// How long to wait for keys that are locked. The default outlasts the default lease
    #[arg(long, default_value = DEFAULT_WAIT, value_parser = super::parse_duration)]
    pub(in crate::cli) wait: Duration,
}

#[derive(Args, Debug)]
#[command(after_long_help = format!("{RECORD_HELP}\n\n{REPORT_HELP}"))]
pub(in crate::cli) struct RecordArguments {
    #[arg(help = "The attribute's key, such as 'boleto:<id>'. Each placeholder names a column")]
    pub(in crate::cli) template: String,
    /// The CSV file, or - for standard input
    pub(in crate::cli) file: PathBuf,
    /// For how long from now retries are stopped, such as 24h or forever. Use the TTL of `once`
    #[arg(long, value_parser = parse_ttl)]
    pub(in crate::cli) ttl: Duration,
    /// The column with each result's JSON
    #[arg(long, value_name = "COLUMN")]
    pub(in crate::cli) value: Option<String>,
    /// Store marks instead of results, for attempts whose outcome nobody knows yet
    #[arg(long, conflicts_with = "value")]
    pub(in crate::cli) interrupted: bool,
    /// Write to the backend, instead of only printing what would be done
    #[arg(long)]
    pub(in crate::cli) write: bool,
    /// How long to wait for keys that are locked. The default outlasts the default lease
    #[arg(long, default_value = DEFAULT_WAIT, value_parser = super::parse_duration)]
    pub(in crate::cli) wait: Duration,
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    if text == "forever" {
        return Ok(crate::stored::FOREVER);
    }
    let ttl = super::parse_duration(text)?;
    if ttl < Duration::from_secs(1) || ttl > LONGEST_TTL {
        return Err("the TTL must be between 1s and 3653d (ten years), or forever".to_owned());
    }
    Ok(ttl)
}
