//! The arguments that the attribute accepts.

use std::fmt;

/// Defines the enum and its tables from one list, so that no table can miss a variant.
macro_rules! arguments {
    ($($variant:ident: $name:literal, $example:literal;)*) => {
        /// Match on it without a wildcard, so that the compiler shows where a new one belongs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Argument {
            $($variant,)*
        }

        impl Argument {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),*];
            pub(crate) const NAMES: &[&str] = &[$($name),*];

            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// A correct use, for error messages.
            pub(crate) fn example(self) -> &'static str {
                match self {
                    $(Self::$variant => $example,)*
                }
            }
        }
    };
}

arguments! {
    Key: "key", "key = \"boleto:<id>\"";
    With: "with", "with(id = order.id())";
    Lease: "lease", "lease = \"30s\"";
    Mode: "mode", "mode = \"queue\"";
    Wait: "wait", "wait = \"5s\"";
    MaxHold: "max_hold", "max_hold = \"5m\"";
    MinHold: "min_hold", "min_hold = \"1s\"";
    Once: "once", "once = \"24h\"";
    Fingerprint: "fingerprint", "fingerprint = \"<amount>:<payee>\"";
    FingerprintExtra: "fingerprint_extra", "fingerprint_extra(coupon = order.coupon)";
    Ignore: "ignore", "ignore(bank)";
    OnInterrupted: "on_interrupted", "on_interrupted = \"refuse\"";
    OnMark: "on_mark", "on_mark = \"refuse\"";
    ResultName: "result_name", "result_name = \"pay\"";
    Within: "within", "within = tx";
    Transaction: "transaction", "transaction = tx";
    Pool: "pool", "pool = db";
    MaxWaiters: "max_waiters", "max_waiters = 100";
    Permits: "permits", "permits = 3";
    Access: "access", "access = \"read\"";
    Watchdog: "watchdog", "watchdog = false";
    OnLost: "on_lost", "on_lost = \"continue\"";
    Reentrant: "reentrant", "reentrant = false";
    Endless: "endless", "endless = true";
    Release: "release", "release = \"background\"";
    Manager: "manager", "manager = self.locks";
    OrElse: "or_else", "or_else = busy";
    When: "when", "when = !dry_run";
    Guard: "guard", "guard = lock";
    Allow: "allow", "allow(literal_text)";
    Crate: "crate", "crate = path::to::lockruntime";
}

impl Argument {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name() == name)
    }
}

impl fmt::Display for Argument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
