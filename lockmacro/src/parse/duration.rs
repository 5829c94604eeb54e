//! Parses `"30s"` to milliseconds, at compile time.

use humantime::DurationError;

/// Units that `humantime` knows, and that have no one length. `lockctl` refuses the same.
const AMBIGUOUS: [&str; 8] = ["M", "month", "months", "y", "yr", "yrs", "year", "years"];

/// The argument that the duration is for. Each has its own limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    Lease,
    Wait,
    MaxHold,
    MinHold,
    Once,
}

/// The same limits as in `lockruntime/src/options.rs`, which checks leases from expressions.
const SHORTEST_LEASE: u64 = 100;
const LONGEST_LEASE: u64 = 24 * 3_600_000;
const LONGEST_WAIT: u64 = 365 * 24 * 3_600_000;
/// `max_hold` can be as long as `wait`.
const LONGEST_MAX_HOLD: u64 = LONGEST_WAIT;
/// Ten years with their leap days, as in `lockruntime/src/manager/specs.rs`.
const LONGEST_TTL: u64 = 3_653 * 24 * 3_600_000;
/// 100 years, the TTL that the runtime takes for "forever".
pub(super) const FOREVER: u64 = 36_525 * 24 * 3_600_000;

/// Returns milliseconds, or an error message that says what to write. The grammar is that of `humantime`, as in `lockctl`.
pub(crate) fn parse(text: &str, purpose: Use) -> Result<u64, String> {
    if purpose == Use::Once && text == "forever" {
        return Ok(FOREVER);
    }
    let (name, example) = (purpose.name(), purpose.example());
    let given = format!("`{name} = {text:?}`");
    let mut units = text.split(|c: char| !c.is_alphabetic());
    if let Some(unit) = units.find(|unit| AMBIGUOUS.contains(unit)) {
        return Err(match unit {
            _ if purpose == Use::Once && unit != "M" => format!(
                "{given} is ambiguous: months and years differ in length; write days, as in \
                 \"365d\", or `once = \"forever\"`"
            ),
            "M" => format!(
                "{given} is ambiguous: `M` may be minutes or months; write `m` for minutes, or days, as in \"30d\""
            ),
            _ => format!(
                "{given} is ambiguous: months and years differ in length; write days, as in \"30d\" or \"365d\""
            ),
        });
    }
    match humantime::parse_duration(text) {
        Ok(time) if !time.subsec_nanos().is_multiple_of(1_000_000) => Err(format!(
            "{given} is too precise; write a whole number of milliseconds"
        )),
        Ok(time) => purpose.check(text, u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
        Err(_) if text.trim().is_empty() => Err(format!(
            "`{name}` is empty; write a number and a unit: `{name} = {example:?}`"
        )),
        Err(_) if text.starts_with('-') => Err(format!(
            "{given} is negative; write a positive duration: `{name} = {example:?}`"
        )),
        Err(_) if text.trim().parse::<f64>().is_ok_and(f64::is_finite) => Err(format!(
            "{given} has no unit; write `{name} = \"{}s\"` (units are ms, s, m, h, d and w)",
            text.trim()
        )),
        Err(DurationError::NumberOverflow) => {
            Err(format!("{given} is too long; {}", purpose.longest()))
        }
        Err(error) => Err(match (meant(text), error) {
            (Some(meant), _) => format!("{given} is not a duration; write `{name} = {meant:?}`"),
            (None, DurationError::UnknownUnit { unit, .. }) if !unit.is_empty() => {
                format!("{given} has an unknown unit `{unit}`; use ms, s, m, h, d or w")
            }
            (None, _) if purpose == Use::Once => format!(
                "{given} is not a duration; write a number and a unit, as in `once = \"24h\"`, or \
                 `once = \"forever\"`"
            ),
            (None, _) => format!(
                "{given} is not a duration; write a number and a unit: `{name} = {example:?}`"
            ),
        }),
    }
}

/// What was probably meant by a text with capitals, or with a decimal comma.
fn meant(text: &str) -> Option<String> {
    // "1,000ms" may be a thousand
    let digits = |rest: &str| rest.bytes().take_while(u8::is_ascii_digit).count();
    if text.split(',').skip(1).any(|rest| digits(rest) == 3) {
        return None;
    }
    let meant = text.to_lowercase().replace(',', ".");
    humantime::parse_duration(&meant).is_ok().then_some(meant)
}

impl Use {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::Wait => "wait",
            Self::MaxHold => "max_hold",
            Self::MinHold => "min_hold",
            Self::Once => "once",
        }
    }

    pub(crate) fn example(self) -> &'static str {
        match self {
            Self::Lease => "30s",
            Self::Wait => "5s",
            Self::MaxHold => "5m",
            Self::MinHold => "1s",
            Self::Once => "24h",
        }
    }

    fn limits(self) -> (u64, u64) {
        match self {
            Self::Lease => (SHORTEST_LEASE, LONGEST_LEASE),
            Self::Wait => (0, LONGEST_WAIT),
            Self::MaxHold => (1, LONGEST_MAX_HOLD),
            Self::MinHold => (1, LONGEST_LEASE),
            Self::Once => (1, LONGEST_TTL),
        }
    }

    fn shortest(self) -> &'static str {
        match self {
            Self::Lease => "to be renewed in time; the shortest lease is \"100ms\"",
            Self::Wait => "to wait at all; write `mode = \"reject\"`",
            Self::MaxHold => "for any function; omit `max_hold` if you want no limit",
            Self::MinHold => "to have any effect; omit `min_hold`",
            Self::Once => "to store anything; omit `once`",
        }
    }

    fn longest(self) -> &'static str {
        match self {
            Self::Lease => {
                "the longest lease is \"24h\": a crashed holder blocks the key for its whole \
                 lease, while a live one renews it automatically"
            }
            Self::Wait => "omit `wait` if you want no limit",
            Self::MaxHold => "omit `max_hold` if you want no limit",
            Self::MinHold => "the longest min_hold is \"24h\"",
            Self::Once => {
                "the longest TTL is \"3653d\", ten years; to keep the result for good, write \
                 `once = \"forever\"`"
            }
        }
    }

    fn check(self, text: &str, millis: u64) -> Result<u64, String> {
        let name = self.name();
        let (least, most) = self.limits();
        if millis > most {
            Err(format!(
                "`{name} = {text:?}` is too long; {}",
                self.longest()
            ))
        } else if millis < least {
            Err(format!(
                "`{name} = {text:?}` is too short {}",
                self.shortest()
            ))
        } else {
            Ok(millis)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(text: &str) -> Result<u64, String> {
        parse(text, Use::Lease)
    }

    #[test]
    fn numbers_with_units() {
        assert_eq!(lease("30s"), Ok(30_000));
        assert_eq!(lease("30000ms"), Ok(30_000));
        assert_eq!(lease("2m"), Ok(120_000));
        assert_eq!(lease("24h"), Ok(86_400_000));
        assert_eq!(lease("100ms"), Ok(100));
        for (text, millis) in [
            ("1h30m", 5_400_000),
            ("1h 30m", 5_400_000),
            ("1.5s", 1_500),
            ("90 seconds", 90_000),
            ("2 minutes", 120_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(lease(text), Ok(millis), "{text}");
        }
        assert_eq!(parse("7d", Use::Once), parse("1w", Use::Once));
        assert_eq!(parse("0s", Use::Wait), Ok(0));
        assert_eq!(parse("1ms", Use::Wait), Ok(1));
    }

    /// Each wrong length says what to write.
    #[test]
    fn wrong_leases_name_the_fix() {
        for (text, fix) in [
            ("0s", "the shortest lease is \"100ms\""),
            ("1ms", "the shortest lease is \"100ms\""),
            ("-1s", "is negative"),
            ("", "write a number and a unit: `lease = \"30s\"`"),
            (" ", "write a number and a unit: `lease = \"30s\"`"),
            ("30", "has no unit; write `lease = \"30s\"`"),
            ("30S", "write `lease = \"30s\"`"),
            ("0,25h", "write `lease = \"0.25h\"`"),
            ("1,000ms", "write a number and a unit"),
            ("1M", "`M` may be minutes or months"),
            ("1h30M", "`M` may be minutes or months"),
            ("1.0005s", "a whole number"),
            ("1y", "months and years differ in length"),
            ("3 fortnights", "unknown unit `fortnights`"),
            ("25h", "the longest lease is \"24h\""),
            ("18446744073709551615ms", "the longest lease is \"24h\""),
            ("18446744073709551616ms", "is too long"),
            ("18446744073709551615h", "is too long"),
            ("soon", "is not a duration"),
            ("٣s", "is not a duration"),
        ] {
            let message = lease(text).unwrap_err();
            assert!(message.contains(fix), "{text:?}: {message}");
        }
    }

    #[test]
    fn hold_times_have_their_own_limits() {
        assert_eq!(parse("1ms", Use::MaxHold), Ok(1));
        assert_eq!(parse("48h", Use::MaxHold), Ok(48 * 3_600_000));
        assert_eq!(parse("24h", Use::MinHold), Ok(24 * 3_600_000));
        for (text, purpose, part) in [
            ("0s", Use::MaxHold, "omit `max_hold`"),
            ("9000h", Use::MaxHold, "omit `max_hold`"),
            ("0s", Use::MinHold, "omit `min_hold`"),
            ("25h", Use::MinHold, "the longest min_hold is \"24h\""),
            ("5", Use::MinHold, "write `min_hold = \"5s\"`"),
        ] {
            let message = parse(text, purpose).unwrap_err();
            assert!(message.contains(part), "{text}: {message}");
        }
    }

    #[test]
    fn a_result_can_last_ten_years() {
        assert_eq!(parse("2555d", Use::Once), Ok(2_555 * 86_400_000));
        assert_eq!(parse("3653d", Use::Once), Ok(3_653 * 86_400_000));
    }

    #[test]
    fn only_a_result_can_last_forever() {
        assert_eq!(parse("forever", Use::Once), Ok(3_155_760_000_000));
        assert!(parse("forever", Use::Wait).is_err() && lease("forever").is_err());
        for text in ["3654d", "3653d 1ms", "36525d", "10y", "Forever", "never"] {
            let message = parse(text, Use::Once).unwrap_err();
            assert!(message.ends_with("`once = \"forever\"`"), "{message}");
        }
    }

    #[test]
    fn a_wait_has_no_end_by_leaving_it_out() {
        assert!(
            parse("9000h", Use::Wait)
                .unwrap_err()
                .contains("omit `wait`")
        );
    }
}
