//! Extracts the code of the README and the guide for the tests in `pages/`. A snippet is found by
//! words in it, so pages can be reordered. If those words change, the build fails and names them.

use std::{env, fs, io};

const README: &str = "../../README.md";
const BACKGROUND: &str = "../../lockruntime/src/docs/guide/background.md";
const CONSUMERS: &str = "../../lockruntime/src/docs/guide/consumers.md";
const IDEMPOTENCY: &str = "../../lockruntime/src/docs/guide/idempotency.md";
const JOBS: &str = "../../lockruntime/src/docs/guide/jobs.md";
const LEADERS: &str = "../../lockruntime/src/docs/guide/leaders.md";
const OUTCOMES: &str = "../../lockruntime/src/docs/guide/outcomes.md";
const PAYMENTS: &str = "../../lockruntime/src/docs/guide/payments.md";
const SHUTDOWN: &str = "../../lockruntime/src/docs/guide/shutdown.md";
const TESTING: &str = "../../lockruntime/src/docs/testing.md";
const TRANSACTION: &str = "../../lockruntime/src/docs/guide/transaction.md";
const TRANSFERS: &str = "../../lockruntime/src/docs/guide/transfers.md";
const WITHIN: &str = "../../lockruntime/src/docs/guide/within.md";

/// The macros of sqlx take long to build, so our tests drop this line and create the database.
const SQLX_TEST: &str = "#[sqlx::test]";
const ROUTER: &str = "axum::Router::new()";

fn main() -> io::Result<()> {
    for (name, page, words) in [
        ("guide_sqlx", TRANSACTION, "fn pay(db: &PgPool"),
        ("guide_deadpool", TRANSACTION, "deadpool_postgres::Pool"),
        ("guide_diesel", TRANSACTION, "diesel::table!"),
        ("transfer", TRANSFERS, "ledger::move_money("),
        ("deposit", TRANSFERS, "fn deposit("),
        ("within_transfer", TRANSFERS, "within = tx"),
        ("within_alone", WITHIN, "fn main("),
        ("batch", JOBS, "fn pay_all("),
        ("term_with_tasks", LEADERS, "JoinSet"),
        ("row_handler", CONSUMERS, "fn insert_order("),
        ("checkout", WITHIN, "fn checkout("),
    ] {
        write(name, &snippet(page, words)?)?;
    }
    write(
        "testing",
        &snippet(TESTING, SQLX_TEST)?.replace(SQLX_TEST, ""),
    )?;

    let main = snippet(SHUTDOWN, "#[actix_web::main]")?;
    let main = replace(&main, "(routes)", "(|config| routes(config, &data))")?;
    write("actix_main", &main)?;
    write("scaled_actix_main", &scale_service(&main)?)?;
    let servers = snippet(SHUTDOWN, "let admin =")?;
    write("two_servers", &format!("{{ {servers} }}"))?;
    write_recipes()?;
    let layer = [
        snippet(IDEMPOTENCY, "fn with_replays(")?,
        snippet(IDEMPOTENCY, "fn authenticate(")?,
        snippet(IDEMPOTENCY, "fn app(")?,
    ];
    write("layer", &layer.concat())?;

    let service = snippet(README, "fn main(")?;
    let (handler, main) = split_before(&service, "#[tokio::main]")?;
    // The README's last step replaces the function.
    let (imports, _) = split_before(handler, "#[distributed_lock")?;
    let handler_with_once = &(imports.to_owned() + &snippet(README, "once =")?);
    write("readme_first", &service)?;
    write("readme", &format!("{handler_with_once}{main}"))?;
    let routed = replace(main, ROUTER, "routes(&locks)")?;
    write("readme_main", &routed)?;
    write("scaled_axum_main", &scale_service(&routed)?)?;
    let observed = observe_payment(handler)?;
    write("readme_handler", &observed)?;
    write("readme_once", &observe_payment(handler_with_once)?)?;
    write_first_guide()?;

    let payments = [
        snippet(WITHIN, "static LOCKS")?,
        snippet(WITHIN, "fn routes(")?,
    ]
    .join("\n");
    let tested = format!("{payments}\n{}", snippet(WITHIN, SQLX_TEST)?);
    write("payments", &payments)?;
    let shared = replace(&payments, "async fn pay(", "pub async fn pay(")?;
    let shared = replace(&shared, "fn failed(", "pub fn failed(")?;
    write("shared_payments", &shared)?;
    write("payments_with_test", &tested)?;
    write("guide_within", &tested.replace(SQLX_TEST, ""))?;
    let main = replace_line(main, "from_env()", "")?;
    let main = replace_line(&main, ROUTER, &snippet(WITHIN, "from_env()")?)?;
    let page = fs::read_to_string(WITHIN)?;
    let shutdown = page
        .split('`')
        .find(|code| code.contains("LOCKS.shutdown("));
    let shutdown = shutdown.ok_or_else(|| io::Error::other("`LOCKS.shutdown(` is missing"))?;
    let main = replace(&main, "Ok(())", &format!("{shutdown} Ok(())"))?;
    write(
        "within_after_readme",
        &format!("mod payments;\n{handler_with_once}{main}"),
    )
}

/// Follows the steps of the first guide. The results are modules, whose siblings replace `crate`.
fn write_first_guide() -> io::Result<()> {
    let code = |words| Ok::<_, io::Error>(snippet(PAYMENTS, words)?.replace("crate::", "super::"));
    let bank = code("pub struct Bank")? + &code("fn find_charge(")?;
    write("boletos_bank", &bank)?;
    let payments = code("enum PayError")? + &code("fn charge_once(")? + &code("fn pay(")?;
    write("boletos_refusing", &payments)?;
    write(
        "boletos_tested",
        &(payments.clone() + &code("#[tokio::test]")?),
    )?;

    let header = code("Idempotency-Key")? + "let body";
    write(
        "boletos_bank_with_key",
        &replace(&bank, "let body", &header)?,
    )?;
    let refuse = "on_interrupted = \"refuse\",";
    write("boletos_with_key", &replace(&payments, refuse, "")?)?;
    let lookup = code("was_interrupted()")? + "let effect";
    let with_lookup = replace(&payments, refuse, "guard = lock,")?;
    write(
        "boletos_with_lookup",
        &replace(&with_lookup, "let effect", &lookup)?,
    )?;

    // The processes have shorter times, so that a test can outlast their leases.
    let payments = replace(&payments, "wait =", "lease = \"4s\", wait =")?;
    let payments = replace(
        &payments,
        "lockruntime::start_effect",
        "crate::start_effect",
    )?;
    write("boletos_payments", &payments)?;
    write_reconciling_job()?;
    let start = snippet(OUTCOMES, "tokio::spawn(")? + "let layer";
    for (name, routes, main) in [
        ("axum", "impl IntoResponse", "#[tokio::main]"),
        ("actix", "impl ResponseError", "#[actix_web::main]"),
    ] {
        write(&format!("boletos_{name}_routes"), &code(routes)?)?;
        let main = code(main)?;
        let main = replace(split_before(&main, "use std")?.1, "let layer", &start)?;
        let main = replace(&main, "from_secs(5)", "from_secs(1)")?;
        write(&format!("boletos_{name}_main"), &main)?;
    }
    Ok(())
}

fn write_reconciling_job() -> io::Result<()> {
    let job = snippet(OUTCOMES, "fn reconcile(")?.replace("crate::", "super::");
    write("boletos_decode_id", split_before(&job, "fn decode_id(")?.1)?;
    write("boletos_job", &job)?;
    let job = replace(&job, "from_secs(10)", "from_millis(20)")?;
    let saving = replace_line(&job, "save it here", "bank.save(&receipt).await?;")?;
    write(
        "boletos_saving_job",
        &replace(&saving, "async fn reconcile(", "pub async fn reconcile(")?,
    )?;
    write(
        "boletos_reconcile",
        &replace(&job, "from_secs(60)", "from_secs(1)")?,
    )
}

fn write_recipes() -> io::Result<()> {
    // This is the page's advice for a job that has its own scheduler.
    let batch = snippet(JOBS, "fn pay_all(")?;
    let batch = replace(&batch, "run: &JobRun", "locks: &LockManager")?;
    let batch = replace(&batch, "run.should_stop()", "locks.is_shutting_down()")?;
    write(
        "job",
        &replace(&batch, "break;", "return Err(\"stopped\".into());")?,
    )?;

    // The library's defaults aren't scaled, so the tests set those options.
    let main = snippet(BACKGROUND, "fn main(")?;
    let job = snippet(JOBS, ".every(")?;
    let job = replace(&job, "Duration::from_secs(15 * 60)", "period()")?;
    let job = replace(&job, "Duration::from_secs(5 * 60)", "seconds(15)")?;
    let options = ".offset(read_offset()).lease(seconds(10)).run(";
    let job = replace(&job, ".run(", options)?;
    let leader = snippet(LEADERS, ".run_term(")?;
    let leader = replace(&leader, ".run_term(", ".lease(seconds(10)).run_term(")?;
    let page = fs::read_to_string(LEADERS)?;
    let step = page.split('`').find(|code| code.starts_with(".run(|lock|"));
    let step = step.ok_or_else(|| io::Error::other("`.run(|lock|` is missing"))?;
    let steps =
        format!("locks.leader(\"leader:feed\").lease(seconds(10)).timeout(seconds(14)){step}");
    let flag_loop = snippet(LEADERS, ".campaign()")?;
    write("flag_loop", &format!("{{ {flag_loop} }}"))?;
    let handler = snippet(CONSUMERS, "apply(message)")?;
    let recipes = [
        format!("async fn schedule(locks: LockManager) {{ {job} worker.await.unwrap() }}"),
        format!("async fn lead_in_steps(locks: LockManager) {{ {steps}.await.unwrap() }}"),
        format!(
            "async fn lead_in_terms(locks: LockManager, db: Db) {{ {leader} worker.await.unwrap() }}"
        ),
        snippet(LEADERS, "fn read_feed(")?,
        replace(&handler, "wait =", "lease = seconds(10), wait =")?,
        snippet(CONSUMERS, "fn consume(")?,
    ];
    let consumer = snippet(CONSUMERS, "fn consume(")?;
    let start = consumer
        .find("fn is_outage(")
        .ok_or_else(|| io::Error::other("the consumer has no is_outage"))?;
    write("is_outage", consumer.split_at(start).1)?;
    write("recipes", &scale(&recipes.join("\n")))?;
    let worker = "let worker = run_recipe(locks.clone()).map(Ok::<(), LockError>);";
    let main = replace_line(&main, ".every(", worker)?;
    // The program has installed its subscriber already.
    let main = replace(&main, "tracing_subscriber::fmt().init();", "")?;
    write("worker_main", &scale(&main))
}

/// Scales a service's `main`, and starts background work beside it as the guide says.
fn scale_service(main: &str) -> io::Result<String> {
    let spawn = "tokio::spawn(crate::background::run_recipe(locks.clone()));\nlet budget";
    replace(&scale(main), "let budget", spawn)
}

/// Lets the tests choose how long a second lasts.
fn scale(code: &str) -> String {
    let mut code = code
        .replace("std::time::Duration::", "Duration::")
        .replace("Duration::from_secs(", "crate::steps::seconds(");
    for count in 1..=60 {
        code = code.replace(&format!("\"{count}s\""), &format!("seconds({count})"));
    }
    code
}

/// On a page, a sleep stands for the payment. The tests need one that they can count and pause.
fn observe_payment(code: &str) -> io::Result<String> {
    replace_line(code, "time::sleep(", "crate::ledger::pay(id).await;")
}

fn split_before<'a>(code: &'a str, words: &str) -> io::Result<(&'a str, &'a str)> {
    let missing = || io::Error::other(format!("`{words}` is missing in: {code}"));
    Ok(code.split_at(code.find(words).ok_or_else(missing)?))
}

fn replace_line(code: &str, words: &str, new: &str) -> io::Result<String> {
    let line = code.lines().find(|line| line.contains(words));
    replace(code, line.unwrap_or(words), new)
}

fn replace(code: &str, old: &str, new: &str) -> io::Result<String> {
    if !code.contains(old) {
        return Err(io::Error::other(format!("`{old}` is missing in: {code}")));
    }
    Ok(code.replacen(old, new, 1))
}

/// The one Rust block of a page that contains these words.
fn snippet(path: &str, words: &str) -> io::Result<String> {
    println!("cargo::rerun-if-changed={path}");
    let page = fs::read_to_string(path)?.replace('\r', "");
    let found: Vec<_> = page
        .split("```rust")
        .skip(1)
        .filter_map(|block| block.split_once('\n')?.1.split("```").next())
        .filter(|code| code.contains(words))
        .collect();
    match found[..] {
        [code] => Ok(code.to_owned()),
        _ => Err(io::Error::other(format!(
            "{path} needs one Rust block with `{words}`, and has {}",
            found.len()
        ))),
    }
}

fn write(name: &str, code: &str) -> io::Result<()> {
    let folder = env::var("OUT_DIR").map_err(io::Error::other)?;
    fs::write(format!("{folder}/{name}.rs"), code)
}
