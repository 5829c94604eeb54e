//! Recognizes a literal key that was meant as a template, such as `lock("boleto:<id>")`.

/// Most keys have no bracket, and this finds that out faster than a search for a `char`.
#[inline]
pub(super) fn is_unfilled(text: &str) -> bool {
    text.bytes().any(|byte| matches!(byte, b'<' | b'{')) && has_placeholder(text)
}

fn has_placeholder(text: &str) -> bool {
    text.match_indices(['<', '{']).any(|(start, open)| {
        let (before, rest) = text.split_at(start);
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || "_.()".contains(c);
        let inside = rest.split_at(1).1;
        let after = inside.trim_start_matches(is_in_name);
        let is_name = inside.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        if open == "{" {
            // Keys for Redis Cluster are often spelled `lock:{tenant}:42` or `orders:{user42}`.
            let is_hash_tag = after != "}" || inside.contains(|c: char| c.is_ascii_digit());
            is_name && after.starts_with('}') && !is_hash_tag
        } else {
            let word = before.rsplit(|c: char| !c.is_alphanumeric()).next();
            let is_generic_type = word.is_some_and(|word| word.starts_with(char::is_uppercase));
            is_name && after.starts_with('>') && !is_generic_type
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_in_brackets_is_a_placeholder() {
        for key in [
            "<id>",
            "{id}",
            "a:<req.id>:b",
            "ç{id}",
            "v2:{id}",
            "line:<line2>",
            "{a}:{b}",
            "v<user.id()>",
        ] {
            assert!(has_placeholder(key), "{key}");
        }
        for key in [
            "mail:<a1.b@example.com>",
            "cache:Vec<u8>",
            "{orders}:42",
            "lock:{acme}:42",
            "account:{7}",
            "orders:{user42}",
            "job:{a1b2c3}",
            "guid:{a1b2c3d4-0000}",
            "query:{\"id\":1}",
            "a<b",
            "<>",
            "<id}",
            "<",
        ] {
            assert!(!has_placeholder(key), "{key}");
        }
    }
}
