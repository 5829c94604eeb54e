//! The reader's `AppState`. Its cache, tables, origin and providers are imitated in memory, and
//! count their calls.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lockruntime::{LockManager, SingleFlight};
use tests::timing;

use super::code::{Failure, Refreshes};
use super::products::{Outcome, Product, ProductError};

/// One instance of the service.
#[derive(Clone)]
pub(super) struct AppState {
    pub(super) locks: LockManager,
    pub(super) products: SingleFlight<u64, Outcome>,
    pub(super) stale_products: SingleFlight<u64, Outcome>,
    pub(super) refreshes: Refreshes,
    pub(super) world: Shared,
    /// The number of migration steps in this instance's release.
    pub(super) steps: usize,
}

/// What is outside the instances.
#[derive(Default)]
pub(super) struct World {
    /// The calls to the origin or a provider, or the migration steps, that have started.
    pub(super) calls: usize,
    /// The calls from this number on get no reply yet. The first call has the number 1.
    pub(super) held_from: Option<usize>,
    /// The origin or the provider returns errors.
    pub(super) fails: bool,
    /// The finished reads of the cache or a table, outside a lock and under one.
    pub(super) reads: usize,
    pub(super) locked_reads: usize,

    pub(super) origin: String,
    /// Entries only expire when a test removes them.
    pub(super) cache: HashMap<u64, (Outcome, Duration)>,
    pub(super) copies: HashMap<u64, Outcome>,
    pub(super) is_cache_down: bool,
    /// The cache never replies.
    pub(super) does_cache_hang: bool,
    /// The loads that weren't cancelled.
    pub(super) finished_loads: usize,
    /// The name of the current span in each load.
    pub(super) load_spans: Vec<Option<&'static str>>,

    pub(super) tokens: HashMap<u64, Tokens>,
    pub(super) spent: Vec<String>,
    /// The provider accepts a spent refresh token.
    pub(super) has_grace_period: bool,
    pub(super) failing_saves: usize,
    /// The access tokens that the provider answers with a 401.
    pub(super) rejected: Vec<String>,
    pub(super) rejections: usize,
    /// A refresh that has saved its tokens doesn't finish yet.
    pub(super) holds_saves: bool,

    pub(super) applied: Vec<usize>,

    pub(super) customers: HashMap<u64, String>,
    pub(super) customer_generation: i64,
    /// The idempotency key of each customer at the provider.
    pub(super) created: Vec<String>,

    pub(super) running: usize,
    pub(super) most_running: usize,
}

#[derive(Clone, Default)]
pub(super) struct Shared(Arc<Mutex<World>>);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Tokens {
    pub(super) access: String,
    pub(super) refresh: String,
    pub(super) is_expired: bool,
    pub(super) version: i64,
}

/// The provider's answer to a request with this access token.
pub(super) struct Response {
    pub(super) access: String,
    pub(super) status: u16,
}

pub(super) struct Request;

pub(super) type Reply = ();

impl Tokens {
    pub(super) fn is_fresh(&self) -> bool {
        !self.is_expired
    }
}

pub(super) fn says_token_is_invalid(response: &Response) -> bool {
    response.status == 401
}

impl Shared {
    pub(super) fn get(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap()
    }

    pub(super) async fn until(&self, what: &str, condition: impl Fn(&World) -> bool) {
        timing::until(what, timing::timeout(), || condition(&self.get())).await;
    }

    pub(super) async fn until_calls(&self, count: usize) {
        self.until("the calls start", |world| world.calls >= count)
            .await;
    }

    pub(super) fn hold_replies(&self) {
        self.get().held_from = Some(1);
    }

    pub(super) fn send_replies(&self) {
        self.get().held_from = None;
    }

    fn start_call(&self) -> usize {
        let mut world = self.get();
        world.calls += 1;
        world.calls
    }

    async fn wait_for_reply(&self, call: usize) {
        timing::pass(timing::short_body()).await;
        while self.get().held_from.is_some_and(|first| call >= first) {
            timing::pass(timing::tick()).await;
        }
    }

    /// Takes a moment after the read, so that its value can be outdated when it arrives.
    async fn read<T>(&self, read: impl FnOnce(&World) -> T) -> T {
        let value = read(&self.get());
        timing::pass(Duration::from_millis(1)).await;
        if lockruntime::current().is_some() {
            self.get().locked_reads += 1;
        } else {
            self.get().reads += 1;
        }
        value
    }
}

impl AppState {
    /// An instance whose release has three migration steps.
    pub(super) fn new(locks: LockManager, world: &Shared) -> Self {
        Self {
            locks,
            products: SingleFlight::new(),
            stale_products: SingleFlight::new(),
            refreshes: SingleFlight::new(),
            world: world.clone(),
            steps: 3,
        }
    }

    async fn reach_cache(&self) {
        if self.world.get().does_cache_hang {
            std::future::pending::<()>().await;
        }
    }

    pub(super) async fn cached(&self, id: u64) -> Option<Outcome> {
        self.reach_cache().await;
        let read = |world: &World| Some(world.cache.get(&id)?.0.clone());
        self.world.read(read).await
    }

    pub(super) async fn last_good(&self, id: u64) -> Option<Outcome> {
        self.reach_cache().await;
        let read = |world: &World| world.copies.get(&id).cloned();
        self.world.read(read).await
    }

    pub(super) async fn store(&self, id: u64, outcome: &Outcome, ttl: Duration) {
        self.reach_cache().await;
        let mut world = self.world.get();
        if world.is_cache_down {
            return;
        }
        world.cache.insert(id, (outcome.clone(), ttl));
        if let Ok(_) | Err(ProductError::NotFound) = outcome {
            world.copies.insert(id, outcome.clone());
        }
    }

    /// The origin has every product except 404.
    pub(super) async fn load(&self, id: u64) -> Outcome {
        let span = tracing::Span::current().metadata().map(|it| it.name());
        self.world.get().load_spans.push(span);
        self.world.wait_for_reply(self.world.start_call()).await;
        let mut world = self.world.get();
        world.finished_loads += 1;
        if world.fails {
            return Err(ProductError::Unavailable("the origin failed".into()));
        }
        if id == 404 {
            return Err(ProductError::NotFound);
        }
        Ok(Product {
            name: format!("product {id}{}", world.origin),
            cents: 990,
        })
    }

    pub(super) async fn tokens(&self, account: u64) -> Result<Tokens, Failure> {
        let read = |world: &World| world.tokens.get(&account).cloned();
        Ok(self.world.read(read).await.ok_or("no such account")?)
    }

    /// Spends the token when the request arrives, even if nobody waits for the reply.
    pub(super) async fn exchange(&self, refresh: &str) -> Result<Tokens, Failure> {
        let call = self.world.start_call();
        if self.world.get().fails {
            self.world.wait_for_reply(call).await;
            return Err("the provider failed".into());
        }
        {
            let mut world = self.world.get();
            if world.spent.iter().any(|spent| spent == refresh) && !world.has_grace_period {
                return Err("invalid_grant".into());
            }
            world.spent.push(refresh.to_owned());
        }
        // Only the first reply is held, so that a second refresh can overtake it.
        if call == 1 {
            self.world.wait_for_reply(call).await;
        }
        Ok(Tokens {
            access: format!("secret-access-{call}"),
            refresh: format!("secret-refresh-{call}"),
            is_expired: false,
            version: 0,
        })
    }

    pub(super) async fn replace(
        &self,
        account: u64,
        version: i64,
        new: &Tokens,
    ) -> Result<(), Failure> {
        {
            let mut world = self.world.get();
            if world.failing_saves > 0 {
                world.failing_saves -= 1;
                return Err("the database failed".into());
            }
            let saved = world.tokens.get_mut(&account).unwrap();
            if saved.version == version {
                saved.clone_from(new);
                saved.version = version + 1;
            }
        }
        self.world.until("a save ends", |it| !it.holds_saves).await;
        Ok(())
    }

    pub(super) async fn expire(&self, account: u64, version: i64) -> Result<(), Failure> {
        let mut world = self.world.get();
        let saved = world.tokens.get_mut(&account).unwrap();
        if saved.version == version {
            saved.is_expired = true;
        }
        Ok(())
    }

    pub(super) async fn call_api(&self, access: &str) -> Result<Response, Failure> {
        timing::pass(Duration::from_millis(1)).await;
        let mut world = self.world.get();
        let is_rejected = world.rejected.iter().any(|it| it == access);
        world.rejections += usize::from(is_rejected);
        Ok(Response {
            access: access.to_owned(),
            status: if is_rejected { 401 } else { 200 },
        })
    }

    pub(super) async fn has_pending_migrations(&self) -> Result<bool, Failure> {
        Ok(self.world.read(|world| world.applied.len()).await < self.steps)
    }

    pub(super) async fn apply_pending_migrations(&self) -> Result<(), Failure> {
        let applied = self.world.read(|world| world.applied.len()).await;
        for step in applied + 1..=self.steps {
            self.world.wait_for_reply(self.world.start_call()).await;
            self.world.get().applied.push(step);
        }
        Ok(())
    }

    pub(super) async fn saved_customer(&self, user: u64) -> Result<Option<String>, Failure> {
        let read = |world: &World| world.customers.get(&user).cloned();
        Ok(self.world.read(read).await)
    }

    pub(super) async fn customer_generation(&self, _: u64) -> Result<i64, Failure> {
        Ok(self.world.get().customer_generation)
    }

    /// Creates the customer even if its reply fails.
    pub(super) async fn create_at_provider(&self, _: u64, key: &str) -> Result<String, Failure> {
        let known = self.world.get().created.iter().position(|it| it == key);
        let number = known.unwrap_or_else(|| {
            let mut world = self.world.get();
            world.created.push(key.to_owned());
            world.created.len() - 1
        });
        self.world.wait_for_reply(self.world.start_call()).await;
        if self.world.get().fails {
            return Err("the reply was lost".into());
        }
        Ok(format!("customer-{number}"))
    }

    pub(super) async fn save_customer(&self, user: u64, id: &str) -> Result<String, Failure> {
        let mut world = self.world.get();
        Ok(world.customers.entry(user).or_insert(id.into()).clone())
    }

    /// The partner finishes a request even if its client has disconnected.
    pub(super) async fn send(&self, _: Request) -> Result<Reply, Failure> {
        let shared = self.world.clone();
        {
            let mut world = shared.get();
            world.running += 1;
            world.most_running = world.most_running.max(world.running);
        }
        let call = shared.start_call();
        let work = tokio::spawn(async move {
            shared.wait_for_reply(call).await;
            shared.get().running -= 1;
        });
        if self.world.get().fails {
            return Err("the client's own timeout".into());
        }
        Ok(work.await?)
    }
}
