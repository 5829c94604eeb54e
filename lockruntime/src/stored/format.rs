//! The stored format of a result. All code that writes, parses or compares one goes through here.
//!
//! ```text
//! NAME FINGERPRINT      the header; either word may be empty
//! JSON                  missing if the function has succeeded, but its value couldn't be stored
//! BLANKS                after a value only: the hashes of `Function`, if they are known
//! ```
//!
//! Only JSON may follow the header, because that is what all releases parse. JSON may end with
//! white space, so the hashes are a line of 64 spaces and tabs, one for each bit.
//!
//! A mark's header has the same format.
//!
//! An operator's result has no name, and the fingerprint [`UNKNOWN_REQUEST`]. An empty one would fit
//! every request, while this one differs from every hash, also for releases that don't know it.
//!
//! A *claim* stands in the place of a result, and says that the function has begun. The database
//! writes it as `claim-` and the names of the transaction and the call. If `transaction` has to
//! write it again, it has a header, no value, and a line of spaces. Only that line tells it from a
//! result without a value.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use super::function::{Function, Hashes};

/// The fingerprint of a result whose request nobody knows. No hash has these letters.
const UNKNOWN_REQUEST: &str = "unknown";
/// The length of the line with the hashes.
const BITS: usize = 64;
/// The line of a function whose hashes are unknown. No result has it, so it marks a claim.
const CLAIM_LINE: &[u8] = &{
    let mut line = [b' '; 1 + BITS];
    line[0] = b'\n';
    line
};

/// Writes a result.
pub(super) fn write(function: Function, fingerprint: &str, json: Option<&[u8]>) -> Arc<[u8]> {
    let header = [function.name, " ", fingerprint, "\n"];
    let header_size: usize = header.map(str::len).iter().sum();
    let value_size = json.map_or(0, <[u8]>::len);
    let mut text = Vec::with_capacity(header_size + value_size + CLAIM_LINE.len());
    for part in header {
        text.extend(part.as_bytes());
    }
    if let Some(json) = json {
        text.extend(json);
        write_hashes(function.hashes, &mut text);
    }
    text.into()
}

/// Writes a result that is known from elsewhere, without its function and its request.
pub(crate) fn write_for_unknown_request(json: Option<&[u8]>) -> Arc<[u8]> {
    write(Function::default(), UNKNOWN_REQUEST, json)
}

/// Writes the status of a scheduled job.
pub(crate) fn write_job_status(json: &[u8]) -> Arc<[u8]> {
    write(Function::JOB, "", Some(json))
}

/// The same result without its value.
pub(super) fn without_value(text: &[u8]) -> Arc<[u8]> {
    let header = text.split_inclusive(|byte| *byte == b'\n').next();
    header.unwrap_or_default().into()
}

/// Writes the claim of a function that has ended its own transaction.
#[cfg(feature = "transaction")]
pub(super) fn write_claim(function: Function, fingerprint: &str) -> Arc<[u8]> {
    [&write(function, fingerprint, None)[..], CLAIM_LINE]
        .concat()
        .into()
}

fn write_hashes(hashes: Hashes, text: &mut Vec<u8>) {
    let bits = u64::from(hashes.of_type) << 32 | u64::from(hashes.path);
    if bits != 0 {
        let blank = |at| if bits >> at & 1 == 1 { b'\t' } else { b' ' };
        text.push(b'\n');
        text.extend((0..BITS).rev().map(blank));
    }
}

/// Splits what follows a header into the value and the hashes, which are unknown without their line.
fn split_hashes(body: &[u8]) -> (&[u8], Hashes) {
    let is_bit = |byte: &u8| matches!(byte, b' ' | b'\t');
    let Some(([json @ .., b'\n'], line)) =
        (body.split_last_chunk::<BITS>()).filter(|(_, line)| line.iter().all(is_bit))
    else {
        return (body, Hashes::default());
    };
    let number =
        |bits: &[u8]| (bits.iter()).fold(0, |number, bit| number << 1 | u32::from(*bit == b'\t'));
    let (of_type, path) = line.split_at(BITS / 2);
    let hashes = Hashes {
        of_type: number(of_type),
        path: number(path),
    };
    (json, hashes)
}

/// Whether the text in the place of a result is a claim of `within` or `transaction`. A result has
/// a space after its function's name.
pub(crate) fn is_claim(text: &[u8]) -> bool {
    text.starts_with(b"claim-") && !text.contains(&b' ') || text.ends_with(CLAIM_LINE)
}

/// Whether the text has a place for a value. Data that something else has written may have none.
pub(super) fn has_header(text: &[u8]) -> bool {
    text.contains(&b'\n')
}

/// Whether the header has this function's name, and no fingerprint.
pub(super) fn has_bare_header(text: &[u8], name: &str) -> bool {
    let header = text.split(|byte| *byte == b'\n').next();
    header.and_then(|header| header.strip_suffix(b" ")) == Some(name.as_bytes())
}

/// Whether the result has the fingerprint that no request has.
pub(super) fn has_unknown_request(text: &[u8]) -> bool {
    Parts::of(text).fingerprint == UNKNOWN_REQUEST.as_bytes()
}

/// The parts of a result, or of a mark's header.
pub(super) struct Parts<'a> {
    pub(super) name: &'a [u8],
    pub(super) fingerprint: &'a [u8],
    /// This is empty if there is no value.
    pub(super) json: &'a [u8],
    json_start: usize,
    hashes: Hashes,
}

impl<'a> Parts<'a> {
    pub(super) fn of(text: &'a [u8]) -> Self {
        let at = text.iter().position(|byte| *byte == b'\n').unwrap_or(0);
        let head = text.get(..at).unwrap_or_default();
        let mut words = head.splitn(2, |byte| *byte == b' ');
        let (name, fingerprint) = words.next().zip(words.next()).unwrap_or_default();
        let (json, hashes) = split_hashes(text.get(at + 1..).unwrap_or_default());
        Self {
            name,
            fingerprint,
            json,
            json_start: at + 1,
            hashes,
        }
    }

    fn json_range(&self) -> Range<usize> {
        self.json_start..self.json_start + self.json.len()
    }
}

/// Compares two names or two fingerprints. One that is empty fits every other.
pub(super) fn differ(theirs: &[u8], ours: &str) -> bool {
    !theirs.is_empty() && !ours.is_empty() && theirs != ours.as_bytes()
}

/// Whether two results can come from one run. A function's path doesn't count, because each backend
/// of a service that moves gets its result from another function.
#[cfg(feature = "cli")]
pub(crate) fn are_same_result(one: &[u8], other: &[u8]) -> bool {
    if [one, other]
        .iter()
        .any(|text| is_claim(text) || !has_header(text))
    {
        return one == other;
    }
    let one = Parts::of(one);
    let other = Parts::of(other);
    one.name == other.name
        && one.fingerprint == other.fingerprint
        && one.json == other.json
        && !one.hashes.is_of_other_type(other.hashes)
}

/// Whether two marks' headers describe one request. A function's name doesn't count, as for a retry.
#[cfg(feature = "cli")]
pub(crate) fn are_same_request(one: &[u8], other: &[u8]) -> bool {
    let one = Parts::of(one);
    let other = Parts::of(other);
    one.fingerprint == other.fingerprint && one.json == other.json
}

/// How a stored fingerprint compares with a given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "another fingerprint is no error, so compare this with `Same`"]
#[non_exhaustive]
pub enum FingerprintMatch {
    /// The result was stored for this request.
    Same,
    /// The result was stored for another request, or for another form of this one.
    Different,
    /// The result has no fingerprint, so nothing says which request it was stored for. Its
    /// function had none, or it was [recorded](crate::guide::lasting_results#serving-recorded-results).
    Absent,
}

/// Why a result isn't one of this call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// It is the result of the function with this description.
    Function(String),
    Fingerprint,
    /// The call has a fingerprint, and nobody knows the result's request.
    UnknownRequest,
    /// It is no result, but a claim that has committed.
    Claim,
}

/// The value of an earlier call, in JSON.
#[derive(Clone)]
pub struct StoredValue {
    text: Arc<[u8]>,
    json: Range<usize>,
    /// Whether an error may advise `--replace`: the value is in the backend, and neither the layer
    /// nor a function with another name has stored it.
    pub(crate) is_replaceable: bool,
}

impl StoredValue {
    /// Reads any function's result. `None` if the text is a claim or foreign data.
    pub(crate) fn parse(text: Arc<[u8]>) -> Option<Self> {
        (has_header(&text) && !is_claim(&text)).then(|| Self::of(text))
    }

    /// The whole result, as the backend stores it.
    pub(crate) fn into_text(self) -> Arc<[u8]> {
        self.text
    }

    /// The name of the function that has stored the result, if it has one.
    pub(crate) fn function(&self) -> Option<String> {
        let name = Parts::of(&self.text).name;
        (!name.is_empty()).then(|| String::from_utf8_lossy(name).into_owned())
    }

    pub(crate) fn has_fingerprint(&self) -> bool {
        !Parts::of(&self.text).fingerprint.is_empty() && !self.has_unknown_request()
    }

    /// Whether only calls without a fingerprint get this result.
    pub(crate) fn has_unknown_request(&self) -> bool {
        has_unknown_request(&self.text)
    }

    pub(crate) fn compare_fingerprint(&self, hash: &str) -> FingerprintMatch {
        if !self.has_fingerprint() {
            FingerprintMatch::Absent
        } else if Parts::of(&self.text).fingerprint == hash.as_bytes() {
            FingerprintMatch::Same
        } else {
            FingerprintMatch::Different
        }
    }

    pub(crate) fn of(text: Arc<[u8]>) -> Self {
        Self {
            json: Parts::of(&text).json_range(),
            text,
            is_replaceable: false,
        }
    }

    /// Reads a result, if it is one for a call of this function with this fingerprint.
    pub(super) fn for_call(
        text: Arc<[u8]>,
        function: Function,
        fingerprint: &str,
    ) -> Result<Self, Mismatch> {
        let stored = Parts::of(&text);
        if differ(stored.name, function.name) {
            let name = String::from_utf8_lossy(stored.name);
            return Err(Mismatch::Function(format!("the function `{name}`")));
        }
        if let Some(other) = function.namesake(stored.hashes) {
            return Err(Mismatch::Function(other));
        }
        if differ(stored.fingerprint, fingerprint) {
            if has_unknown_request(&text) {
                return Err(Mismatch::UnknownRequest);
            }
            return Err(Mismatch::Fingerprint);
        }
        if is_claim(&text) {
            return Err(Mismatch::Claim);
        }
        Ok(Self {
            is_replaceable: stored.name.is_empty() || stored.name == function.name.as_bytes(),
            json: stored.json_range(),
            text,
        })
    }

    /// The result with another value, but the same function and fingerprint.
    pub(crate) fn with_json(&self, json: &[u8]) -> Arc<[u8]> {
        let mut text = self.text.to_vec();
        text.splice(self.json.clone(), json.iter().copied());
        text.into()
    }

    /// `None` if the earlier call succeeded, but its value couldn't be stored.
    pub(crate) fn json(&self) -> Option<&[u8]> {
        (self.text.get(self.json.clone())).filter(|json| !json.is_empty())
    }
}

/// The output shows only the size of the value, because the value may contain personal data.
impl fmt::Debug for StoredValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "StoredValue({} bytes)",
            self.json().unwrap_or_default().len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_leave_the_value_valid_json() {
        let function = Function::called("run", "app::Payment::run::{{closure}}");
        let text = write(function, "", Some(b"[1]"));
        let body = text.strip_prefix(b"run \n").unwrap();
        assert_eq!(serde_json::from_slice::<Vec<u8>>(body).unwrap(), [1]);
        assert_eq!(split_hashes(body), (&b"[1]"[..], function.hashes));
        assert_eq!(split_hashes(b"[1]"), (&b"[1]"[..], Hashes::default()));
    }

    #[cfg(feature = "cli")]
    #[test]
    fn results_are_the_same_whichever_path_their_function_has() {
        let outer = Function::called("pay", "app::pay::{{closure}}");
        let stored = write(outer, "f", Some(b"1"));
        for (function, fingerprint, json, is_same) in [
            ("pay", "f", Some(&b"1"[..]), true),
            ("Pix::pay", "f", Some(b"1"), true),
            ("pay", "f", Some(b"2"), false),
            ("pay", "f", None, false),
            ("pay", "g", Some(b"1"), false),
            ("pay", "", Some(b"1"), false),
            ("refund", "f", Some(b"1"), false),
        ] {
            let other = write(Function::named(function), fingerprint, json);
            assert_eq!(are_same_result(&stored, &other), is_same, "{other:?}");
        }
        let of_method = |name| write(Function::named(name), "f", Some(b"1"));
        assert!(!are_same_result(
            &of_method("Pix::pay"),
            &of_method("Card::pay")
        ));
        let success = write(outer, "f", None);
        assert!(!are_same_result(&success, &[&success, CLAIM_LINE].concat()));
    }
}
