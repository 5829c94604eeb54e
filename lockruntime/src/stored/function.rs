//! Which function a result belongs to.
//!
//! A result must survive a move of its function to another module, and must not be given to another function. So it has three facts:
//!
//! | fact | a call refuses the result if |
//! |---|---|
//! | the function's name | it differs |
//! | a hash of the type's name, for a method | both functions are methods, and it differs |
//! | a hash of the whole path | it differs, and this process has called the function with that path. Otherwise the function has moved |
//!
//! Only JSON may follow a result's first line. JSON may end with white space, so the two hashes follow the value as a line
//! of 64 spaces and tabs, one for each bit.

use std::sync::OnceLock;

use sha2::{Digest, Sha256};

use super::OnceOptions;

/// The length of the line with the hashes.
const BITS: usize = 64;
/// The line of a function whose hashes are unknown. No result has it, so it marks a claim.
pub(super) const BLANK_LINE: &[u8] = &{
    let mut line = [b' '; 1 + BITS];
    line[0] = b'\n';
    line
};

/// A function with `once`. A fact that is empty or 0 is unknown, and fits every function.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Function {
    pub(super) name: &'static str,
    of_type: u32,
    path: u32,
}

/// The functions that this process has called. It has no mutex, because a fork could leave one locked.
static CALLED: OnceLock<Box<Called>> = OnceLock::new();

struct Called {
    closure: &'static str,
    function: Function,
    next: OnceLock<Box<Self>>,
}

impl Function {
    /// Every scheduled job. No function of Rust can have this name.
    pub(crate) const JOB: Self = Self {
        name: "scheduled-job",
        of_type: 0,
        path: 0,
    };

    /// Whether a job has found the result of a user's call, or a user's call that of a job. Names
    /// alone miss the calls without the attribute, which have none.
    pub(crate) fn is_job_mixed_up(call: &OnceOptions, result: &[u8]) -> bool {
        let header = result.split(|byte| *byte == b'\n').next();
        let header = header.unwrap_or_default();
        let is_of_job = header.strip_suffix(b" ") == Some(Self::JOB.name.as_bytes());
        if call.function == Self::JOB {
            // A stored period can also have neither a name nor a fingerprint.
            !is_of_job && header != b" "
        } else {
            // An operator's call takes no effects, and reads every result.
            is_of_job && call.takes_effects
        }
    }

    /// An annotated function. `closure` is the compiler's name for the type of a closure inside it.
    pub(crate) fn called(name: &'static str, closure: &'static str) -> Self {
        let mut place = &CALLED;
        loop {
            let called = place.get_or_init(|| {
                Box::new(Called {
                    closure,
                    function: Self::parse(name, closure),
                    next: OnceLock::new(),
                })
            });
            if called.closure == closure {
                return called.function;
            }
            place = &called.next;
        }
    }

    /// A function with the argument `result_name`: `pay`, or `Payment::pay`.
    pub(crate) fn named(text: &'static str) -> Self {
        let (of_type, name) =
            (text.rsplit_once("::")).map_or((0, text), |(of, name)| (hash(of), name));
        Self {
            name,
            of_type,
            path: 0,
        }
    }

    fn parse(name: &'static str, closure: &str) -> Self {
        let mut path = segments(closure);
        while path.pop_if(|last| last.starts_with('{')).is_some() {}
        // without the function's own generic arguments: a `&str` or a `String` for an `impl Display` doesn't make it another function
        path.pop();
        Self {
            name,
            of_type: path.last().and_then(|last| type_in(last)).map_or(0, hash),
            path: hash(&format!("{}::{name}", path.join("::"))),
        }
    }

    /// Adds the line with the hashes to a result.
    pub(super) fn write(self, result: &mut Vec<u8>) {
        let bits = u64::from(self.of_type) << 32 | u64::from(self.path);
        if bits != 0 {
            result.push(b'\n');
            result.extend(
                (0..BITS)
                    .rev()
                    .map(|at| if bits >> at & 1 == 1 { b'\t' } else { b' ' }),
            );
        }
    }

    /// Splits the line with the hashes from the value of a result. Without such a line, the function is unknown.
    pub(super) fn read(value: &[u8]) -> (&[u8], Self) {
        let is_bit = |byte: &u8| matches!(byte, b' ' | b'\t');
        let Some(([json @ .., b'\n'], line)) =
            (value.split_last_chunk::<BITS>()).filter(|(_, line)| line.iter().all(is_bit))
        else {
            return (value, Self::default());
        };
        let number = |bits: &[u8]| {
            (bits.iter()).fold(0, |number, bit| number << 1 | u32::from(*bit == b'\t'))
        };
        let (of_type, path) = line.split_at(BITS / 2);
        let stored = Self {
            name: "",
            of_type: number(of_type),
            path: number(path),
        };
        (json, stored)
    }

    /// Describes the function that stored a result, if that has this function's name and is another one.
    pub(super) fn namesake(self, stored: Self) -> Option<String> {
        let differ = |ours: u32, theirs: u32| ours != 0 && theirs != 0 && ours != theirs;
        if differ(self.of_type, stored.of_type) {
            return Some(format!("the method `{}` of another type", self.name));
        }
        let mut all = std::iter::successors(CALLED.get(), |called| called.next.get());
        (differ(self.path, stored.path) && all.any(|called| called.function.path == stored.path))
            .then(|| format!("another function named `{}`", self.name))
    }
}

/// Never 0.
fn hash(text: &str) -> u32 {
    let digest = Sha256::digest(text);
    (digest.first_chunk()).map_or(1, |bytes| u32::from_be_bytes(*bytes).max(1))
}

/// Splits a path at each `separator` outside of angle brackets.
fn split<'a>(path: &'a str, separator: &str) -> Vec<&'a str> {
    let (mut parts, mut depth, mut start, mut last) = (Vec::new(), 0_usize, 0, ' ');
    for (at, letter) in path.char_indices() {
        match letter {
            '<' => depth += 1,
            '>' if last != '-' => depth = depth.saturating_sub(1),
            _ if depth == 0 && at >= start && path[at..].starts_with(separator) => {
                parts.push(&path[start..at]);
                start = at + separator.len();
            }
            _ => {}
        }
        last = letter;
    }
    parts.push(&path[start..]);
    parts
}

fn segments(path: &str) -> Vec<&str> {
    split(path, "::")
}

/// The name of the type, if this segment of a path is one: `Pay<T>`, `<a::Pay as b::Trait>`, `<impl a::Pay>` or `<impl b::Trait for a::Pay>`.
fn type_in(segment: &str) -> Option<&str> {
    let Some(inside) = (segment.strip_prefix('<')).and_then(|rest| rest.strip_suffix('>')) else {
        let name = segment.split('<').next()?;
        return name.starts_with(char::is_uppercase).then_some(name);
    };
    let inside = inside.strip_prefix("impl ").unwrap_or(inside);
    let of = split(split(inside, " for ").pop()?, " as ")
        .into_iter()
        .next()?;
    segments(of).pop()?.split('<').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_is_known_by_its_type_wherever_that_is() {
        for closure in [
            "app::Payment::run::{{closure}}::{{closure}}",
            "app::moved::Payment<app::Bank<fn() -> u8>>::run<&str>::{{closure}}",
            "<app::Payment as app::Command<u8>>::run::{{closure}}",
            "<app::Payment<a::B> as app::Command>::run::{async_fn#0}::{closure#0}",
            "app::other::<impl app::Payment>::run::{{closure}}",
            "app::other::<impl app::Command for app::Payment<u8>>::run::{{closure}}",
        ] {
            let function = Function::parse("run", closure);
            assert_eq!(
                function.of_type,
                Function::named("Payment::run").of_type,
                "{closure}"
            );
        }
        for closure in [
            "app::run::{{closure}}",
            "app::main::{{closure}}::run<app::Bank>::{{closure}}",
        ] {
            assert_eq!(Function::parse("run", closure).of_type, 0, "{closure}");
        }
    }

    #[test]
    fn generic_arguments_do_not_make_another_function() {
        let of = |closure| Function::parse("pay", closure);
        assert_eq!(
            of("a::pay<&str>::{{closure}}"),
            of("a::pay<alloc::string::String>::{{closure}}")
        );
    }

    #[test]
    fn a_result_follows_a_move_but_not_to_a_function_beside_it() {
        let stored = Function::parse("settle", "before::settle::{{closure}}");
        let moved = Function::called("settle", "after::settle::{{closure}}");
        assert_eq!(moved.namesake(stored), None);
        Function::called("settle", "before::settle::{{closure}}");
        assert!(moved.namesake(stored).is_some());
        assert_eq!(Function::named("settle").namesake(stored), None);
    }

    #[test]
    fn the_hashes_leave_the_value_valid_json() {
        let function = Function::parse("run", "app::Payment::run::{{closure}}");
        let mut value = b"[1]".to_vec();
        function.write(&mut value);
        assert_eq!(serde_json::from_slice::<Vec<u8>>(&value).unwrap(), [1]);
        let stored = Function {
            name: "",
            ..function
        };
        assert_eq!(Function::read(&value), (&b"[1]"[..], stored));
        assert_eq!(Function::read(b"[1]"), (&b"[1]"[..], Function::default()));
    }
}
