//! A certificate in DER, as any server may send it before it is verified.
#![no_main]
#![allow(unexpected_cfgs, reason = "the file names a feature of the library")]

#[allow(dead_code, unfulfilled_lint_expectations, reason = "the library uses other parts of the file")]
#[path = "../../../../lockruntime/src/net/tls/certificate.rs"]
mod certificate;

use certificate::Certificate;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|der: &[u8]| {
    let Some(certificate) = Certificate::read(der) else {
        return;
    };
    // a signature is checked with the key and its algorithm, so both must be parts of the key's info
    let info = certificate.key_info.as_ptr_range();
    for part in [certificate.key_algorithm, certificate.key] {
        let part = part.as_ptr_range();
        assert!(info.start <= part.start && part.end <= info.end);
    }
    let (plain, with_pss) = (certificate.binding_bits(false), certificate.binding_bits(true));
    assert!(plain.is_none() || plain == with_pss);
    assert!(matches!(with_pss, None | Some(256 | 384 | 512)));
});
