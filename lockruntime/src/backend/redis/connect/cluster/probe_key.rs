//! Builds a key in a slot of a given master, with a fixed number of hashes.
//!
//! Trying keys until one fits would block the watchdog's thread for a master with few slots. But a
//! CRC is linear: changing one digit of a key always flips the same bits of its slot. So we hash the
//! effect of each digit once, and only combine those.

use super::slots::{Slots, slot_of};

/// A key in a slot of this server that no lock has, because the keys of locks only contain `%`
/// before two hexadecimal digits. The slot varies with the prefix, as one may be moving.
pub(super) fn build(slots: &Slots, address: &str, prefix: &str) -> String {
    let key = |digits: u16| format!("{prefix}%!{digits:016b}");
    let first = slot_of(&key(0));
    let Some(wanted) = slots.pick_slot(address, first.into()) else {
        return prefix.to_owned();
    };
    // Gaussian elimination. Each row has some digits, and the bits of the slot that they flip.
    let mut rows: Vec<(u16, u16)> = Vec::new();
    for bit in 0..u16::BITS {
        let flipped = slot_of(&key(1 << bit)) ^ first;
        rows.push(reduce(&rows, 1 << bit, flipped));
    }
    let (digits, _) = reduce(&rows, 0, first ^ wanted);
    key(digits)
}

/// Adds each row that clears the highest of its own bits in `flipped`.
fn reduce(rows: &[(u16, u16)], mut digits: u16, mut flipped: u16) -> (u16, u16) {
    for (row_digits, row_flipped) in rows {
        if flipped ^ row_flipped < flipped {
            digits ^= row_digits;
            flipped ^= row_flipped;
        }
    }
    (digits, flipped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_in_the_only_slot_of_its_master() {
        for slot in (0..16_384).step_by(43) {
            let mut slots = Slots::default();
            slots.moved(slot, "a:1");
            let prefix = format!("lib_lock:shop:prod:{slot}");
            assert_eq!(slot_of(&build(&slots, "a:1", &prefix)), slot);
            assert_eq!(build(&slots, "b:1", &prefix), prefix);
        }
    }
}
