//! The code that the programs of "Other frameworks" share with their tests.

pub mod db;
pub mod users;

/// Returns the address to listen on.
pub fn address() -> String {
    std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into())
}
