//! What was released keeps working: its stored data, its processes, and the names of its API. See README.md.

mod old_names;
mod process;
mod recording;
mod side_by_side;
mod storage;
mod stored_data;
mod transactions;
mod within;
