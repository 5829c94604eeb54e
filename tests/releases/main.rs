//! What was released keeps working: its stored data and its processes. See README.md.

mod extras;
mod jobs;
mod process;
mod recording;
mod side_by_side;
mod storage;
mod stored_data;
mod transactions;
mod within;
