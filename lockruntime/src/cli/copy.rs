//! `copy`: gives the target the results and marks of a Redis.
//!
//! The source is only read. Everything that could aim the copy at the wrong place is checked before
//! the first write, because a result can't be told from the target's own afterwards.

use futures_util::future::join;
use tokio::sync::mpsc;

use super::args::CopyArguments;
use super::restore::{Identity, Origin, Plan, Restore, explain_failure, refuse};
use super::{MIN_WAIT, Outcome, Screen, Stop};
use crate::backend::Listing;
use crate::backend::export::Scope;
use crate::manager::{LockManager, read_url};

/// `lockctl copy`.
pub(super) async fn copy(
    target: &LockManager,
    arguments: &CopyArguments,
    screen: &mut Screen<'_>,
) -> Outcome {
    Identity::check_kind(target, "the target")?;
    let source = open_source(target, arguments)?;
    Identity::check_kind(&source, "the source")?;
    let to = Identity::read(target, "the target").await?;
    let from = Identity::read(&source, "the source").await?;
    from.check_is_whole()?;
    let mut warnings: Vec<_> = from.loss_warnings().collect();
    match from.is_same_as(&to) {
        Some(true) => {
            return Err(refuse(
                "--from leads to the target itself: the same server, database, app and env. If a \
                 host name has moved, give the source's own address",
            ));
        }
        Some(false) => {}
        None => warnings.push(
            "a server doesn't tell its run_id, so make sure that --from doesn't lead to the target \
             itself, where a copy finds nothing to write"
                .to_owned(),
        ),
    }
    let plan = Plan {
        origin: Origin::Server,
        writes: arguments.write,
        wait: arguments.wait,
        target: &to,
        lines: vec![("from", from.to_line())],
        source: from.to_json(),
        warnings,
    };
    let mut restore = Restore::start(target, plan, screen)?;

    let listing = Listing::new(source.prefix(), "*");
    let (sender, mut pages) = mpsc::channel(1);
    let write_all = async {
        while let Some(page) = pages.recv().await {
            if !restore.handle_all(page).await {
                break;
            }
        }
        // This ends the scan after an early stop.
        drop(pages);
    };
    let (exported, ()) = join(
        source.export(listing, Scope::ResultsAndMarks, sender),
        write_all,
    )
    .await;
    restore.handle_postponed(Some(&source)).await;
    let errors = exported.map_or_else(|error| vec![explain_failure(&error)], |it| it.gaps);
    let explain = |error| format!("the source wasn't read completely: {error}");
    let mut gaps: Vec<_> = errors.iter().map(explain).collect();
    if gaps.is_empty() {
        gaps.extend(from.find_change(&source, "the source").await);
    }
    restore.finish(gaps).await
}

fn open_source(target: &LockManager, arguments: &CopyArguments) -> Result<LockManager, Stop> {
    let url = read_url(&arguments.from).map_err(|error| refuse(format!("--from: {error}")))?;
    if url.is_of_postgres() {
        return Err(refuse(
            "PostgreSQL doesn't keep the names of all its results' keys, so it can't be the \
             source. List the keys from your own records, and store them with `lockctl record`",
        ));
    }
    let (app, environment) = target.system();
    // Setting both keeps LOCK_APP and LOCK_ENV from applying to the source alone.
    let source = LockManager::builder()
        .url_of("--from", &arguments.from)
        .override_names()
        .app(url.app.as_deref().unwrap_or(app))
        .environment(url.environment.as_deref().unwrap_or(environment))
        .min_wait(MIN_WAIT)
        .build()?;
    let (source_app, source_environment) = source.system();
    if source.system() != target.system() && !arguments.across_names {
        return Err(refuse(format!(
            "the source has app {source_app} and env {source_environment}, but the target has app \
             {app} and env {environment}. Another deployment's results would suppress real \
             payments with the same keys. Only if the service that you are restoring has stored \
             all of them, add --across-names"
        )));
    }
    Ok(source)
}
