//! The ways in which a function without `once` can hold its transaction, and whether the call
//! checks that transaction after the body. The reference has the same table.

#![expect(
    elided_lifetimes_in_paths,
    mismatched_lifetime_syntaxes,
    clippy::needless_arbitrary_self_type,
    reason = "users write these forms"
)]

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

use diesel_async::pooled_connection::{bb8, deadpool};
use diesel_async::{AnsiTransactionManager, AsyncPgConnection, TransactionManager};
use lockruntime::within::{LockStatement, Reply, TransactionClient};
use lockruntime::{LockError, distributed_lock};
use sqlx::{Connection, PgConnection};
use tests_postgres::{Kind, Pool};
use tokio::sync::{Mutex, MutexGuard};

use super::ended::on_sqlx;
use crate::bank::Bank;

type Tx = sqlx::PgTransaction<'static>;
type Lent<'a> = &'a mut PgConnection;
type Done<T = ()> = Result<T, LockError>;

/// A service's own type, which borrows nothing.
struct Transaction;

#[expect(dead_code, reason = "it only has to borrow")]
struct Rows<'a>(&'a mut PgConnection);

/// Each row gets a type of its own for its method.
struct Unit<Row = ()> {
    tx: Tx,
    _row: Row,
}

impl<Row> Unit<Row> {
    fn connection(&mut self) -> &mut PgConnection {
        &mut self.tx
    }
}

fn unit(tx: Tx) -> Unit {
    Unit { tx, _row: () }
}

/// Its `Deref` panics after the commit.
struct Work<T>(Option<T>);

impl<T> Deref for Work<T> {
    type Target = T;
    fn deref(&self) -> &T {
        self.0.as_ref().expect("already committed")
    }
}

impl<T> DerefMut for Work<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("already committed")
    }
}

struct Newtype(Tx);

impl Deref for Newtype {
    type Target = Tx;
    fn deref(&self) -> &Tx {
        &self.0
    }
}

/// Its `Deref` has nothing to do with its transaction. It is also a client that is lent by `&`.
struct Context<T = Tx> {
    name: &'static str,
    tx: T,
}

impl<T> Deref for Context<T> {
    type Target = str;
    fn deref(&self) -> &str {
        self.name
    }
}

impl TransactionClient for &Context<Mutex<Tx>> {
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        Box::pin(async move { (&mut *self.tx.lock().await).fetch_reply(statement).await })
    }

    fn is_transaction_open(&mut self) -> bool {
        self.tx.try_lock().unwrap().is_in_transaction()
    }
}

#[async_trait::async_trait]
trait Boxed {
    async fn f(&mut self) -> Done;
}

#[async_trait::async_trait]
trait BoxedWithArgument {
    async fn f(&self, tx: &mut Tx) -> Done;
}

/// sqlx rolls the transaction back when a `begin()` fails.
async fn end(tx: &mut PgConnection) -> Done {
    sqlx::raw_sql("SELECT 1 / 0")
        .execute(&mut *tx)
        .await
        .unwrap_err();
    tx.begin().await.unwrap_err();
    assert!(!tx.is_in_transaction());
    Ok(())
}

async fn commit(tx: Tx) -> Done {
    tx.commit().await.unwrap();
    Ok(())
}

/// Also proves that the future is `Send`.
async fn is_checked<T>(call: impl Future<Output = Done<T>> + Send) -> bool {
    match Box::pin(call).await {
        Ok(_) => false,
        Err(LockError::CommitUnknown { .. }) => true,
        Err(error) => panic!("{error}"),
    }
}

/// Defines the function `f`, and calls it with these arguments.
macro_rules! function {
    ([$($within:tt)*] ($($argument:expr),*) $($rest:tt)*) => {{
        // generated code must not need to allow these
        #[forbid(unreachable_code, unused_variables, clippy::type_complexity)]
        #[distributed_lock(key = "signature", within = $($within)*)]
        async fn f $($rest)*
        is_checked(f($($argument),*)).await
    }};
}

/// Defines the method `f` of a [`Unit`], and calls it with these arguments.
macro_rules! method {
    ($(#[$above:meta])* [$($within:tt)*] ($tx:expr $(, $argument:expr)*) $($rest:tt)*) => {{
        struct Row;
        impl Unit<Row> {
            $(#[$above])*
            #[distributed_lock(key = "signature", within = $($within)*)]
            async fn f $($rest)*
        }
        is_checked(Unit { tx: $tx, _row: Row }.f($($argument),*)).await
    }};
}

/// Each test has a row of the reference, with its answer, and the signatures that it stands for.
macro_rules! table {
    ($tx:ident; $($name:ident: $text:literal => $answer:literal { $($signature:expr;)* })*) => {
        const ROWS: &[&str] = &[$(concat!("| ", $text, " | ", $answer, " |")),*];
        $(
            #[tokio::test]
            async fn $name() {
                let (bank, db) = on_sqlx();
                $(
                    #[allow(unused_mut, clippy::allow_attributes, reason = "some rows move it")]
                    let mut $tx = db.begin().await.unwrap();
                    let checks = bank.without_storage().scope(async move { $signature }).await;
                    assert_eq!(checks, $answer == "yes", "{}", stringify!($signature));
                )*
            }
        )*
    };
}

table! {
    it;
    a_reference_argument_is_checked: "`tx: &mut T`, where `T` is a client's own type or an alias of it" => "yes" {
        function!([tx] (&mut it) (tx: &mut PgConnection) -> Done { end(tx).await });
        function!([tx] (&mut it) (tx: &mut Tx) -> Done { async move { end(tx).await }.await });
        function!([own] (&Context { name: "", tx: Mutex::new(it) }) (own: &Context<Mutex<Tx>>) -> Done { end(&mut *own.tx.lock().await).await });
        function!([&mut **tx] (&mut it) (tx: &mut Tx) -> Done { end(tx).await });
        function!([tx] (&mut it) <'c>(tx: &mut sqlx::PgTransaction<'c>) -> Done { end(tx).await });
        function!([tx] (&mut it) (tx: Lent<'_>) -> Done { end(&mut *tx).await });
        {
            #[async_trait::async_trait]
            impl BoxedWithArgument for Row {
                #[distributed_lock(key = "signature", within = tx)]
                async fn f(&self, tx: &mut Tx) -> Done { end(tx).await }
            }
            struct Row;
            is_checked(Row.f(&mut it)).await
        };
    }
    a_field_is_checked: "a field, such as `self.tx` with `&mut self`, or `unit.tx` with `unit: &mut Unit`" => "yes" {
        function!([unit.tx] (&mut unit(it)) (unit: &mut Unit) -> Done { end(&mut unit.tx).await });
        function!([unit.0] (&mut Newtype(it)) (unit: &mut Newtype) -> Done { end(&mut unit.0).await });
        function!([outer.0.tx] (&mut (&mut unit(it),)) (outer: &mut (&mut Unit,)) -> Done { end(&mut outer.0.tx).await });
        method!([self.tx] (it) (&mut self) -> Done { end(self.connection()).await });
        method!([&mut *self.tx] (it) (self: &mut Self) -> Done { end(&mut self.tx).await });
        function!([context.tx] (&mut Context { name: "", tx: it }) (context: &mut Context) -> Done { end(&mut context.tx).await });
        {
            #[async_trait::async_trait]
            impl Boxed for Unit<Row> {
                #[distributed_lock(key = "signature", within = self.tx)]
                async fn f(&mut self) -> Done { end(&mut self.tx).await }
            }
            struct Row;
            is_checked(Unit { tx: it, _row: Row }.f()).await
        };
    }
    a_known_pointer_is_checked: "either of those behind a `Box` or a guard of tokio's `Mutex`" => "yes" {
        function!([tx] (&mut Box::new(it)) (tx: &mut Box<Tx>) -> Done { end(tx).await });
        function!([tx] (&mut &mut it) (tx: &mut &mut Tx) -> Done { end(tx).await });
        function!([tx] (Mutex::new(it).lock().await) (mut tx: MutexGuard<'_, Tx>) -> Done { end(&mut tx).await });
        function!([unit.tx] (&mut Box::new(unit(it))) (unit: &mut Box<Unit>) -> Done { end(&mut unit.tx).await });
    }
    an_owned_output_is_checked: "any of those with a return type that borrows nothing, whatever its name" => "yes" {
        function!([tx] (&mut it) (tx: &mut Tx) -> Done<Transaction> { end(tx).await.map(|()| Transaction) });
        function!([tx] (&mut it) (tx: &mut Tx) -> Done<Cow<'static, str>> { end(tx).await.map(|()| "".into()) });
        function!([tx] (&mut it) (tx: &mut Tx) -> Done<Rc<()>> { end(tx).await.map(Rc::new) });
        function!([tx] (&mut it) (tx: &mut Tx) -> Done<Box<dyn std::error::Error>> { end(tx).await.map(|()| "".into()) });
        function!([tx] (&mut it, 1) <T>(tx: &mut Tx, value: T) -> Done<T> { end(tx).await.map(|()| value) });
        method!([self.tx] (it) (&mut self) -> Done<Transaction> { end(&mut self.tx).await.map(|()| Transaction) });
    }
    a_borrowing_output_is_not_checked: "a return type with `impl`, or with a lifetime other than `'static`, written or not" => "no" {
        function!([tx] (&mut it) (tx: &mut PgConnection) -> Done<Rows> { end(tx).await?; Ok(Rows(tx)) });
        function!([tx] (&mut it) (tx: &mut PgConnection) -> Done<Rows<'_>> { end(tx).await?; Ok(Rows(tx)) });
        function!([tx] (&mut it) (tx: Lent<'_>) -> Done<Rows> { end(&mut *tx).await?; Ok(Rows(&mut *tx)) });
        function!([tx] (&mut it) (tx: &mut Tx) -> Done<impl Sized> { end(tx).await?; Ok(tx) });
        method!([self.tx] (it) (&mut self) -> Done<Rows> { end(&mut self.tx).await?; Ok(Rows(&mut self.tx)) });
        method!([self.tx] (it) (&mut self) -> Done<&mut Self> { end(&mut self.tx).await?; Ok(self) });
    }
    a_named_lifetime_is_not_checked: "a borrow with a named lifetime, such as `tx: &'a mut T` or `&'a mut self`" => "no" {
        function!([tx] (&mut it, end) <'a, F: Future<Output = Done>>(tx: &'a mut Tx, work: fn(Lent<'a>) -> F) -> Done { work(tx).await });
        function!([tx] (&mut it, end) <'a, F: Future<Output = Done>>(tx: Lent<'a>, work: fn(Lent<'a>) -> F) -> Done { work(&mut *tx).await });
        method!([self.tx] (it, end) <'a, F: Future<Output = Done>>(&'a mut self, work: fn(Lent<'a>) -> F) -> Done { work(&mut self.tx).await });
    }
    a_wrapper_is_not_checked: "a client behind any other `Deref`, such as your own wrapper, or a field of a type with `DerefMut` to anything but a client" => "no" {
        function!([work] (&mut Work(Some(it))) (work: &mut Work<Tx>) -> Done { commit(work.0.take().unwrap()).await });
        function!([&mut **work] (&mut Work(Some(it))) (work: &mut Work<Tx>) -> Done { commit(work.0.take().unwrap()).await });
        function!([work.tx] (&mut Work(Some(unit(it)))) (work: &mut Work<Unit>) -> Done { commit(work.0.take().unwrap().tx).await });
        function!([outer.0] (&mut (Work(Some(it)),)) (outer: &mut (Work<Tx>,)) -> Done { commit(outer.0.0.take().unwrap()).await });
        function!([tx] (&mut it) <C: DerefMut<Target = PgConnection>>(tx: &mut C) -> Done { end(tx).await });
    }
    an_expression_with_a_call_is_not_checked: "an expression with a call, such as `self.connection()` or `tx.lock().await`" => "no" {
        method!([self.connection()] (it) (&mut self) -> Done { end(&mut self.tx).await });
        function!([tx.lock().await] (&Mutex::new(it)) (tx: &Mutex<Tx>) -> Done { end(&mut *tx.lock().await).await });
        function!([tx.take().unwrap()] (Some(&mut it)) (mut tx: Option<&mut Tx>) -> Done { Ok(()) });
    }
    an_owned_argument_is_not_checked: "an argument or `self` by value, unless the body only uses it as `&mut tx` or `&mut *tx`" => "no" {
        function!([tx] (&mut it) (tx: impl TransactionClient) -> Done { Ok(()) });
        function!([outer.0] ((&mut it,)) <C: TransactionClient>(outer: (C,)) -> Done { Ok(()) });
        function!([tx] (it) (mut tx: Tx) -> Done { commit(tx).await });
        method!([self.tx] (it) (mut self) -> Done { commit(self.tx).await });
    }
    a_moved_receiver_is_not_checked: "`self.tx` if the body passes `self` on or has a `move`, which `#[instrument]` or another lock above adds" => "no" {
        method!([self.tx] (it) (&mut self) -> Done { end(&mut std::convert::identity(self).tx).await });
        method!([self.tx] (it) (&mut self) -> Done { async move { end(&mut self.tx).await }.await });
        method!(#[distributed_lock(key = "above", permits = 1, allow(lower_first), manager = lockruntime::LockManager::memory())] [self.tx] (it) (&mut self) -> Done { end(&mut self.tx).await });
    }
}

#[tokio::test]
async fn a_pooled_connection_of_diesel_async_is_checked() {
    async fn end(tx: &mut AsyncPgConnection) -> Done {
        AnsiTransactionManager::rollback_transaction(tx)
            .await
            .unwrap();
        Ok(())
    }
    macro_rules! assert_checked {
        ($kind:ident, $pooled:ty) => {
            let bank = Bank::on(Kind::$kind, "read_committed", false);
            let Pool::$kind(db) = &bank.db else { unreachable!() };
            let mut it = db.get().await.unwrap();
            AnsiTransactionManager::begin_transaction(&mut *it).await.unwrap();
            let call = async { function!([tx] (&mut it) (tx: &mut $pooled) -> Done { end(tx).await }) };
            assert!(bank.without_storage().scope(call).await);
        };
    }
    assert_checked!(DieselDeadpool, deadpool::Object<AsyncPgConnection>);
    assert_checked!(DieselBb8, bb8::PooledConnection<'_, AsyncPgConnection>);
}

#[test]
fn the_reference_has_the_same_table() {
    let page = include_str!("../../../.github/RARE_CASES.md");
    let is_row = |line: &&str| line.ends_with("| yes |") || line.ends_with("| no |");
    let documented: BTreeSet<_> = page.lines().filter(is_row).collect();
    assert_eq!(documented, ROWS.iter().copied().collect());
}
