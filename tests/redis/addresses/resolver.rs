//! Replaces the C library's resolver in this process, so the tests need no root and no DNS.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::{CStr, c_char, c_int};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tests::timing;

static NAMES: Mutex<BTreeMap<String, Arc<Mutex<Record>>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Record {
    /// Each lookup takes the first answer. The last one stays, unless they rotate.
    answers: VecDeque<Vec<u8>>,
    rotates: bool,
    delay: Duration,
    lookups: usize,
}

/// A host name that leads to addresses of 127.0.0.0/24, which are given by their last byte.
pub(crate) struct Name {
    text: String,
    record: Arc<Mutex<Record>>,
}

impl Name {
    pub(crate) fn new(hosts: &[u8]) -> Self {
        let mut names = NAMES.lock().unwrap();
        let name = Self {
            // As long as `127.0.0.100`, so that a proxy can replace that.
            text: format!("n{:05}.test", names.len()),
            record: Arc::default(),
        };
        name.point(hosts);
        names.insert(name.text.clone(), Arc::clone(&name.record));
        name
    }

    /// Without any hosts, lookups fail.
    pub(crate) fn point(&self, hosts: &[u8]) {
        self.answer_in_turn(&[hosts]);
    }

    /// Gives each of these answers once, and the last one from then on.
    pub(crate) fn answer_in_turn(&self, answers: &[&[u8]]) {
        let mut record = self.record.lock().unwrap();
        record.answers = answers.iter().map(|hosts| hosts.to_vec()).collect();
        record.rotates = false;
    }

    /// Gives these answers again and again.
    pub(crate) fn rotate(&self, answers: &[&[u8]]) {
        self.answer_in_turn(answers);
        self.record.lock().unwrap().rotates = true;
    }

    /// Each lookup takes this long, and returns what was true when it started.
    pub(crate) fn delay(&self, delay: Duration) {
        self.record.lock().unwrap().delay = delay;
    }

    /// How many lookups have started.
    pub(crate) fn lookups(&self) -> usize {
        self.record.lock().unwrap().lookups
    }

    /// Waits until a manager has handled this many more answers, which the start of its next lookup
    /// shows.
    pub(crate) async fn until_handled(&self, answers: usize) {
        let before = self.lookups();
        let is_done = || self.lookups() > before + answers;
        timing::until("it is looked up", super::several_lookups(), is_done).await;
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn look_up(name: &str) -> Option<Vec<u8>> {
    let record = Arc::clone(NAMES.lock().unwrap().get(name)?);
    let mut record = record.lock().unwrap();
    record.lookups += 1;
    let hosts = record.answers.front()?.clone();
    if record.rotates {
        record.answers.rotate_left(1);
    } else if record.answers.len() > 1 {
        record.answers.pop_front();
    }
    let delay = record.delay;
    drop(record);
    timing::block(delay);
    Some(hosts)
}

/// One element of the list that `getaddrinfo` returns.
#[repr(C)]
struct Entry {
    info: libc::addrinfo,
    address: libc::sockaddr_in,
}

#[expect(
    unsafe_code,
    reason = "the standard library calls this instead of the C library's"
)]
#[unsafe(no_mangle)]
unsafe extern "C" fn getaddrinfo(
    name: *const c_char,
    _service: *const c_char,
    _hints: *const libc::addrinfo,
    list: *mut *mut libc::addrinfo,
) -> c_int {
    // SAFETY: the standard library passes a C string.
    let name = unsafe { CStr::from_ptr(name) }.to_string_lossy();
    let mut first = std::ptr::null_mut();
    for host in look_up(&name).unwrap_or_default().into_iter().rev() {
        // SAFETY: zeros are valid for both structs, and `entry` is a new allocation.
        unsafe {
            let entry = Box::into_raw(Box::new(std::mem::zeroed::<Entry>()));
            (*entry).address.sin_family = libc::AF_INET.try_into().unwrap();
            (*entry).address.sin_addr.s_addr = u32::from_ne_bytes([127, 0, 0, host]);
            (*entry).info.ai_family = libc::AF_INET;
            (*entry).info.ai_addr = (&raw mut (*entry).address).cast();
            (*entry).info.ai_addrlen = size_of::<libc::sockaddr_in>().try_into().unwrap();
            (*entry).info.ai_next = first;
            first = entry.cast();
        }
    }
    if first.is_null() {
        return libc::EAI_NONAME;
    }
    // SAFETY: the caller passes a place for the list.
    unsafe { *list = first };
    0
}

#[expect(
    unsafe_code,
    reason = "it frees what `getaddrinfo` above has allocated"
)]
#[unsafe(no_mangle)]
unsafe extern "C" fn freeaddrinfo(mut next: *mut libc::addrinfo) {
    while !next.is_null() {
        // SAFETY: each element is the start of a boxed `Entry`.
        next = unsafe { Box::from_raw(next.cast::<Entry>()) }.info.ai_next;
    }
}
