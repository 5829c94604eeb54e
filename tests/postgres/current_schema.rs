//! `schema/current.sql` shows what the migrations leave in a database.

use std::collections::BTreeMap;

use lockruntime::schema::MIGRATIONS;
use tests_postgres::{connect, execute};

use crate::bank::SERVERS;

const CURRENT: &str = include_str!("../../lockruntime/src/schema/current.sql");

/// The name and the definition of each thing in the schema. One server describes both databases, so its version doesn't matter.
const DEFINITIONS: &str = "
    SELECT 'function ' || oid::regprocedure, concat(pg_get_functiondef(oid), proacl)
    FROM pg_proc WHERE pronamespace = 'lockruntime'::regnamespace
    UNION ALL
    SELECT 'relation ' || relname, concat_ws(' ', relkind, relpersistence, relrowsecurity, reloptions, relacl, pg_get_indexdef(oid))
    FROM pg_class WHERE relnamespace = 'lockruntime'::regnamespace
    UNION ALL
    SELECT concat('column ', table_name, '.', column_name),
           concat_ws(' ', ordinal_position, udt_name, collation_name, is_nullable, column_default)
    FROM information_schema.columns WHERE table_schema = 'lockruntime'
    UNION ALL
    SELECT concat('constraint ', conrelid::regclass, '.', conname), pg_get_constraintdef(oid)
    FROM pg_constraint WHERE connamespace = 'lockruntime'::regnamespace
    UNION ALL
    SELECT 'trigger ' || tgname, pg_get_triggerdef(oid) FROM pg_trigger WHERE NOT tgisinternal";

async fn definitions(database: &str, scripts: &[&str]) -> BTreeMap<String, String> {
    SERVERS.postgres.create(database, "read committed").await;
    let url = SERVERS.postgres.url("postgres", database);
    for script in scripts {
        execute(&url, script).await;
    }
    let mut connection = connect(&url).await;
    let rows = sqlx::query_as(DEFINITIONS).fetch_all(&mut connection);
    BTreeMap::from_iter(rows.await.unwrap())
}

#[tokio::test]
async fn the_current_form_equals_a_migrated_database() {
    let migrations = Vec::from_iter(MIGRATIONS.iter().map(|migration| migration.sql));
    let migrated = definitions("schema_by_migrations", &migrations).await;
    let current = definitions("schema_by_current_form", &[CURRENT]).await;
    assert!(migrated.contains_key("column commits.token"));
    for name in migrated.keys().chain(current.keys()) {
        let advice = "copy its last definition from the migrations into current.sql";
        assert_eq!(current.get(name), migrated.get(name), "{name}: {advice}");
    }
}
