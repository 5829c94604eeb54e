//! The protocol between processes and Redis as a model, searched through completely, and compared with the real scripts.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most steps concern one or two phases and nothing else"
)]

mod acquisition;
mod checker;
mod fast_paths;
mod heartbeats;
mod holds;
mod left_out;
mod marks;
mod quorum;
mod quorum_fast_paths;
mod rules;
#[path = "../../../lockruntime/src/backend/redis/script_texts.rs"]
#[expect(dead_code, reason = "the models don't use every script")]
mod script_texts;
mod scripts;
mod server;
mod world;
