//! The command lines of `copy` and `record`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::manager::LONGEST_TTL;

const COPY_HELP: &str = "\
Without --write, this changes nothing, and prints what it would do. The target is the backend of
--url or LOCK_URL. Stop every instance that uses either side first, or retries pay again before
their results arrive.

It copies every result byte for byte with its remaining TTL, and every mark. It never writes to the
source and never waits for a lock. With your service stopped, it never replaces a result either, so
you can interrupt and repeat it.

A result replaces a mark, and of two marks the later end wins. Resolve marks only after your last
copy, because a repeat undoes `resolve --not-done` and `forget`.

If another deployment has used the source's app and env, never copy from it: its results would
suppress your real payments with the same keys.

Keys that both sides know differently are listed as \"may have run twice\". Save that list, because
a repeat may not show them again. It is no proof either way: equal values hide a second run, and a
mark from a replica or a backup shows a false one.

Exit code 0: every key was handled. 1: a key or a server failed, or the output was closed. 2: a server
was refused, such as a replica or one node of a cluster. 3: a key is locked on the target, an attempt
is still running on the source, or the source is empty. While the last line starts with `incomplete`,
fix the cause and repeat the command.

Examples:
  lockctl copy --from redis://10.0.0.2:6379
  lockctl copy --from redis://10.0.0.2:6379 --write";

const RECORD_HELP: &str = "\
Without --write, this changes nothing, and prints what it would do. Compare the first keys, the app
and the env that it prints with your service's, because a key that differs in one character protects
nothing. Stop your service first, and run `copy` before this. With your service stopped, a result is
never replaced, so a repeat corrects neither its value nor its TTL.

Cells must hold the final values, as they are after the attribute's `with` and after any method in a
placeholder, because `record` evaluates neither. Export the file as CSV: PostgreSQL's text format
doubles backslashes, so use COPY with (FORMAT csv, HEADER).

The file needs a header that names each placeholder, in any case. Cells may be separated by commas,
semicolons or tabs, and the text may be UTF-8, or UTF-16 with a BOM. It may have up to 1 GiB, and
is checked as a whole before the first write. Export ids as text, because a spreadsheet rounds long
numbers and drops leading zeros.

--value names a column of JSON, with the type that the function stores: see `resolve --help`.
Without it, retries don't run, and get the error \"Already done\". A result replaces a mark.

--interrupted stores marks, which you then list and resolve. A key that has a mark keeps it. The
expiry of a new mark counts from now, so it doesn't tell when the attempt started.

What it can't do:
  - `within` and `transaction` keep their results in your database. Never record their keys, because
    that protects nothing with `within`, and hides the true results of `transaction`.
  - The Idempotency-Key layer hashes its keys, so only `copy` brings its responses back.
  - It stores no fingerprint, so a different request with the same key gets the result too.
  - It shortens keys of over 512 bytes. If your service has its own key_limit, its long keys differ.

Exit code 0: every key was handled. 1: a key or the server failed, or the output was closed. 3: a
key is locked. After 1 or 3, fix the cause and repeat the command.

Examples:
  lockctl record 'boleto:<id>' charges.csv --ttl 24h --value receipt
  lockctl record 'boleto:<id>' charges.csv --ttl 24h --value receipt --write
  lockctl record 'order:<order.id>' unknown.csv --ttl 24h --interrupted --write";

#[derive(Args, Debug)]
#[command(after_help = COPY_HELP)]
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
}

#[derive(Args, Debug)]
#[command(after_help = RECORD_HELP)]
pub(in crate::cli) struct RecordArguments {
    #[arg(help = "The attribute's key, such as 'boleto:<id>'. Each placeholder names a column")]
    pub(in crate::cli) template: String,
    /// The CSV file, or - for standard input
    pub(in crate::cli) file: PathBuf,
    /// For how long from now retries are stopped, such as 24h. Use the TTL of `once`
    #[arg(long, value_parser = parse_ttl)]
    pub(in crate::cli) ttl: Duration,
    /// The column with the JSON that retries get
    #[arg(long, value_name = "COLUMN")]
    pub(in crate::cli) value: Option<String>,
    /// Store marks instead of results, for attempts whose outcome nobody knows yet
    #[arg(long, conflicts_with = "value")]
    pub(in crate::cli) interrupted: bool,
    /// Write to the backend, instead of only printing what would be done
    #[arg(long)]
    pub(in crate::cli) write: bool,
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = super::parse_duration(text)?;
    if ttl < Duration::from_secs(1) || ttl > LONGEST_TTL {
        return Err("the TTL must be between 1s and 365d".to_owned());
    }
    Ok(ttl)
}
