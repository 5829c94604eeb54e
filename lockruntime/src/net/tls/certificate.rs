//! Reads a few fields of a certificate. Rustls only reads X.509 version 3, and PostgreSQL's manual makes certificates of version 1.

const VERSION: u8 = 0xa0;

/// The fields of a certificate of any version. Nothing of it is verified.
pub(crate) struct Certificate<'a> {
    pub(super) is_version_1: bool,
    /// The whole `SubjectPublicKeyInfo`.
    pub(super) key_info: &'a [u8],
    pub(super) key_algorithm: &'a [u8],
    pub(super) key: &'a [u8],
    signature_algorithm: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(crate) fn read(der: &'a [u8]) -> Option<Self> {
        let (mut fields, rest) = element(element(der)?.0)?;
        let is_version_1 = *fields.first()? != VERSION;
        // the version, the serial number, the algorithm, the issuer, the dates and the subject
        for _ in usize::from(is_version_1)..6 {
            fields = element(fields)?.1;
        }
        let (content, after) = element(fields)?;
        let (key_algorithm, bits) = element(content)?;
        Some(Self {
            is_version_1,
            key_info: fields.strip_suffix(after)?,
            key_algorithm,
            key: element(bits)?.0.strip_prefix(&[0])?,
            signature_algorithm: element(rest)?.0,
        })
    }

    /// The size of the SHA-2 hash that binds a login to this certificate, as RFC 5929 defines it. `None` for other signatures than RSA
    /// and ECDSA, and for RSA-PSS unless `with_pss`.
    #[cfg_attr(
        not(feature = "postgres-no-provider"),
        expect(dead_code, reason = "only PostgreSQL binds logins")
    )]
    pub(crate) fn binding_bits(&self, with_pss: bool) -> Option<u16> {
        let (algorithm, parameters) = element(self.signature_algorithm)?;
        let of_rsa = algorithm.strip_prefix(b"\x2a\x86\x48\x86\xf7\x0d\x01\x01");
        let of_ecdsa = algorithm.strip_prefix(b"\x2a\x86\x48\xce\x3d\x04");
        match (of_rsa, of_ecdsa) {
            // SHA-256 also stands in for MD5 and SHA-1
            (Some([4 | 5 | 11]), _) | (_, Some([1] | [3, 2])) => Some(256),
            (Some([12]), _) | (_, Some([3, 3])) => Some(384),
            (Some([13]), _) | (_, Some([3, 4])) => Some(512),
            (Some([10]), _) if with_pss => {
                // the hash is the first parameter, three elements deeper
                let hash = (0..4).try_fold(parameters, |der, _| Some(element(der)?.0))?;
                match hash.strip_prefix(b"\x60\x86\x48\x01\x65\x03\x04\x02")? {
                    [1] => Some(256),
                    [2] => Some(384),
                    [3] => Some(512),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}

/// The content of the first element in DER, and what follows the element.
fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([_tag, first], rest) = der.split_first_chunk()?;
    if *first < 0x80 {
        return rest.split_at_checked(usize::from(*first));
    }
    let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
    let add = |length: usize, digit: &u8| Some(length.checked_mul(256)? | usize::from(*digit));
    rest.split_at_checked(digits.iter().try_fold(0, add)?)
}
