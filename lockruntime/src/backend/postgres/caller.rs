//! The column `caller`: who holds a lock or waits for it, as JSON. It is stored data, so fields can only be added.

use std::borrow::Cow;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::backend::Holder;

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Caller<'a> {
    host: Cow<'a, str>,
    process: Cow<'a, str>,
    pid: u32,
    task: u64,
    function: Cow<'a, str>,
    /// In microseconds since 1970.
    created: u64,
    endless: bool,
}

pub(super) fn write(holder: &Holder) -> Vec<u8> {
    let created = holder.created.duration_since(UNIX_EPOCH);
    let caller = Caller {
        host: Cow::Borrowed(&holder.host_name),
        process: Cow::Borrowed(&holder.process_name),
        pid: holder.process_id,
        task: holder.thread_id,
        function: Cow::Borrowed(&holder.name_of),
        created: u64::try_from(created.unwrap_or_default().as_micros()).unwrap_or(0),
        endless: holder.endless,
    };
    // texts and numbers always serialize
    serde_json::to_vec(&caller).unwrap_or_default()
}

pub(super) fn read(json: &[u8]) -> Option<Holder> {
    let caller: Caller<'_> = serde_json::from_slice(json).ok()?;
    Some(Holder {
        thread_id: caller.task,
        host_name: caller.host.into(),
        process_name: caller.process.into(),
        process_id: caller.pid,
        name_of: caller.function.into_owned().into(),
        created: UNIX_EPOCH.checked_add(Duration::from_micros(caller.created))?,
        endless: caller.endless,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_caller_is_read_and_written_alike() {
        let json = r#"{"host":"a","process":"b","pid":1,"task":2,"function":"ç\u0000'","created":3,"endless":true}"#;
        let holder = read(json.as_bytes()).unwrap();
        assert_eq!(holder.name_of, "ç\0'");
        assert_eq!(write(&holder), json.as_bytes());
        assert_eq!(read(br#"{"newer":1}"#), Some(Holder::default()));
    }
}
