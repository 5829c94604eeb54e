//! The service of the first guide with its job, and with shorter times. Its argument is the
//! framework. With the variable `WITHOUT_EFFECT`, its payment doesn't call `start_effect`.

#![expect(unreachable_pub, reason = "the files are those of the guide")]

/// Declares a module with a snippet that `build.rs` has extracted.
macro_rules! module {
    ($module:ident, $name:literal) => {
        mod $module {
            include!(concat!(env!("OUT_DIR"), "/boletos_", $name, ".rs"));
        }
    };
}

macro_rules! service {
    ($module:ident, $routes:literal, $main:literal) => {
        mod $module {
            module!(bank, "bank");
            module!(payments, "payments");
            module!(reconcile, "reconcile");
            module!(routes, $routes);
            include!(concat!(env!("OUT_DIR"), "/boletos_", $main, ".rs"));

            pub(super) const MAIN: fn() -> super::Outcome = main;
        }
    };
}

service!(on_axum, "axum_routes", "axum_main");
service!(on_actix, "actix_routes", "actix_main");

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

struct OptionalEffect(Option<lockruntime::StartedEffect>);

impl OptionalEffect {
    fn did_not_happen(self) {
        if let Some(effect) = self.0 {
            effect.did_not_happen();
        }
    }
}

fn start_effect() -> OptionalEffect {
    let has_effect = std::env::var_os("WITHOUT_EFFECT").is_none();
    OptionalEffect(has_effect.then(lockruntime::start_effect))
}

fn main() -> Outcome {
    match std::env::args().nth(1).as_deref() {
        Some("axum") => on_axum::MAIN(),
        Some("actix") => on_actix::MAIN(),
        other => Err(format!("there is no service {other:?}").into()),
    }
}
