//! Each page's Rust blocks are the same as the code in these files. The README is in `table.rs`.

use tests::page::Page;

#[test]
fn the_code_of_background_is_tested() {
    Page::read("lockruntime/src/docs/guide/background.md")
        .file("tests/pages/guide/services/worker.rs")
        .file("tests/deploys/flags.rs")
        .file("tests/deploys/term_tasks.rs")
        .file("tests/pages/guide/code/is_outage.rs")
        .file("tests/pages/guide/snippets.rs")
        .excerpt("examples/consumer/recipe.rs", "fn is_outage(", 9)
        .assert_same();
}

#[test]
fn the_code_of_jobs_is_tested() {
    Page::read("lockruntime/src/docs/guide/jobs.md")
        .skip_block("job:report:<day>")
        .file("tests/pages/guide/services/worker.rs")
        .file("tests/pages/guide/code/batch.rs")
        .assert_same();
}

#[test]
fn the_code_of_the_consumers_loop_is_tested() {
    let imports = ["use std::time", "use lockruntime", "use tokio", "use crate"];
    Page::read("examples/recipes/consumer_loop.md")
        // Only `projects/consumer` has these two blocks.
        .skip_block("todo!()")
        .skip_block("let worker = consume(")
        .file("tests/pages/guide/services/worker.rs")
        .file_without("examples/consumer/recipe.rs", &imports)
        .assert_same();
}

#[test]
fn the_task_queues_copy_of_handle_and_is_outage_is_tested() {
    let page = include_str!("../../../lockruntime/src/docs/guide/background.md");
    let file = include_str!("../../../examples/frameworks/src/bin/with_apalis.rs");
    for start in ["fn handle(", "fn is_outage("] {
        let (_, rest) = file.split_once(start).unwrap();
        let (function, _) = rest.split_once("\n}\n").unwrap();
        assert!(page.contains(function), "the page lacks {start}{function}");
    }
}

/// Users copy these files alone, so they can't import from their project or name its pages.
#[test]
fn the_examples_for_other_libraries_stand_alone() {
    for file in [
        include_str!("../../../examples/frameworks/src/bin/websocket.rs"),
        include_str!("../../../examples/frameworks/src/bin/with_apalis.rs"),
        include_str!("../../../examples/frameworks/src/bin/with_graphql.rs"),
    ] {
        for words in ["frameworks::", "#[path", "axum_0_", ".md"] {
            assert!(!file.contains(words), "an example has {words}");
        }
    }
}

#[test]
fn the_code_of_frameworks_is_tested() {
    Page::read("lockruntime/src/docs/guide/frameworks.md")
        .file("examples/frameworks/src/users.rs")
        .file("examples/frameworks/src/bin/with_tonic.rs")
        .file("examples/frameworks/src/bin/with_poem.rs")
        .assert_same();
}

#[test]
fn the_code_of_idempotency_is_tested() {
    Page::read("lockruntime/src/docs/guide/idempotency.md")
        .file("tests/pages/guide/services/payments/layer.rs")
        .assert_same();
}

#[test]
fn the_code_of_key_changes_is_tested() {
    Page::read("lockruntime/src/docs/guide/key_changes.md")
        .file("tests/deploys/changes/plain.rs")
        .file("tests/deploys/changes/rows.rs")
        .file("tests/deploys/changes/background.rs")
        .assert_same();
}

#[test]
fn the_code_of_payments_and_once_is_tested() {
    let only_in_example = ["mod reconcile;", "tokio::spawn(reconcile::", "#[path"];
    Page::read("lockruntime/src/docs/guide/once.md")
        .and_page("lockruntime/src/docs/guide/payments.md")
        // `projects/axum` runs it straight from the page.
        .skip_block("Replay::new")
        .file("examples/boletos/bank.rs")
        .file("examples/boletos/payments.rs")
        .file("examples/boletos/axum_routes.rs")
        .file_without("examples/boletos/axum_main.rs", &only_in_example)
        .excerpt("examples/boletos/actix_main.rs", "use actix_web", 1)
        .excerpt("examples/boletos/actix_main.rs", "let layer", 11)
        .file("tests/deploys/banks/with_key.rs")
        .file("tests/deploys/banks/with_lookup.rs")
        .file("tests/deploys/advice.rs")
        .assert_same();
}

#[test]
fn the_code_of_orders_is_tested() {
    Page::read("lockruntime/src/docs/guide/orders.md")
        .file("examples/seats/orders.rs")
        .assert_same();
}

#[test]
fn the_code_of_cancellation_is_tested() {
    Page::read("lockruntime/src/docs/guide/cancellation.md")
        .excerpt("examples/axum_service.rs", "let locks", 5)
        .assert_same();
}

#[test]
fn the_code_of_the_recipes_for_a_rolling_deploy_is_tested() {
    Page::read("examples/recipes/new_key_with_once.md")
        .file("tests/deploys/changes/once/refuse.rs")
        .file("tests/deploys/changes/once/lookup.rs")
        .file("tests/pages/guide/boletos/moving/refuse.rs")
        .file("tests/pages/guide/boletos/moving/lookup.rs")
        .assert_same();
    Page::read("examples/recipes/two_managers.md")
        .file("tests/deploys/changes/startup.rs")
        .file("tests/pages/guide/boletos/moving/mod.rs")
        .assert_same();
}

#[test]
fn the_code_of_the_recipes_for_transactions_is_tested() {
    Page::read("examples/recipes/within_beside_redis.md")
        .file("tests/pages/guide/services/within_after_readme.rs")
        .assert_same();
    Page::read("examples/recipes/transaction_drivers.md")
        .file("tests/pages/guide/code/with_deadpool.rs")
        .file("tests/pages/guide/code/with_diesel.rs")
        .assert_same();
}

#[test]
fn the_code_of_two_servers_is_tested() {
    Page::read("examples/recipes/two_servers.md")
        .file("tests/deploys/serve.rs")
        .assert_same();
}

#[test]
fn each_example_that_a_guide_copies_is_tested() {
    Page::read_example("examples/boletos/reconcile.rs")
        .file("tests/pages/guide/code/reconcile.rs")
        .assert_same();
    Page::read_example("examples/boletos/axum_main.rs")
        .file("tests/pages/guide/boletos/on_axum.rs")
        .assert_same();
    Page::read_example("examples/boletos/actix_main.rs")
        .file("tests/pages/guide/boletos/on_actix.rs")
        .assert_same();
    Page::read_example("examples/within/src/main.rs")
        .file("tests/pages/guide/services/within.rs")
        .assert_same();
}

#[test]
fn the_code_of_testing_is_tested() {
    Page::read("lockruntime/src/docs/testing.md")
        .skip_block("fn install_test_locks") // `tests/pages` runs it.
        .file("tests/pages/guide/snippets.rs")
        .file("tests/pages/lasting_results/replay.rs")
        .assert_same();
}

#[test]
fn the_code_of_within_is_tested() {
    Page::read("lockruntime/src/docs/guide/within.md")
        .file("examples/within/src/payments.rs")
        .file("examples/within/src/main.rs")
        .file("tests/pages/guide/services/payments/mod.rs")
        .file("tests/pages/guide/code/with_sqlx.rs")
        .assert_same();
    Page::read("lockruntime/src/docs/within_module.md")
        .file("tests/pages/guide/within_batch.rs")
        .assert_same();
}

#[test]
fn the_code_inside_sentences_is_tested() {
    for (page, file, code) in [
        (
            include_str!("../../../lockruntime/src/docs/guide/frameworks.md"),
            include_str!("../../../examples/frameworks/src/bin/with_tonic.rs"),
            "users::sign_up(name).await.map_err(to_status)?",
        ),
        (
            include_str!("../../../lockruntime/src/docs/guide/background.md"),
            include_str!("services/worker.rs"),
            ".run(|lock| poll_feed(lock.fencing_token()))",
        ),
        (
            include_str!("../../../examples/recipes/within_beside_redis.md"),
            include_str!("services/within_after_readme.rs"),
            "payments::LOCKS.shutdown(budget / 4).await;",
        ),
        (
            include_str!("../../../lockruntime/src/docs/guide/once.md"),
            include_str!("../../../examples/boletos/axum_main.rs"),
            "tokio::spawn(reconcile::run_job(locks.clone(), bank.clone()));",
        ),
    ] {
        assert!(page.contains(&format!("`{code}`")), "the page lacks {code}");
        assert!(file.contains(code), "the file lacks {code}");
    }
}
