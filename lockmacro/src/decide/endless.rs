//! Decides whether a function is `endless` by its output. A macro only sees how a type is spelled.

use syn::{GenericArgument, Ident, PathArguments, Type};

use crate::parse::signature::{is_never, ungrouped};

/// Whether a function with this output can't succeed, as a leader can't: the output itself is `!`,
/// or its `Ok` or `Some` is. A function that returns a `JoinHandle<!>` does end.
///
/// If the output `holds_lock_error`, it is taken for an alias of `Result` whatever its name is.
pub(crate) fn is_endless(output: &Type, holds_lock_error: bool) -> bool {
    let Some((name, value)) = split_generic(output) else {
        return is_never(output);
    };
    let is_wrapper = holds_lock_error || name == "Option" || name.to_string().ends_with("Result");
    is_wrapper && is_endless(value, false)
}

/// The name of a generic type, and its first type argument.
fn split_generic(ty: &Type) -> Option<(&Ident, &Type)> {
    let Type::Path(ty) = ungrouped(ty) else {
        return None;
    };
    let last = ty.path.segments.last()?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else {
        return None;
    };
    arguments.args.iter().find_map(|argument| match argument {
        GenericArgument::Type(value) => Some((&last.ident, value)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(output: &str) -> Type {
        syn::parse_str(output).unwrap()
    }

    #[test]
    fn only_the_output_itself_or_its_ok_or_some_makes_a_function_endless() {
        for (output, expected) in [
            ("!", true),
            ("(!)", true),
            ("Infallible", true),
            ("::core::convert::Infallible", true),
            ("Result<!, E>", true),
            ("Result<(!), impl Error>", true),
            ("anyhow::Result<Infallible>", true),
            ("ApiResult<'a, !>", true),
            ("Option<!>", true),
            ("Result<Option<!>, E>", true),
            ("Option<io::Result<!>>", true),
            ("()", false),
            ("JoinHandle<!>", false),
            ("Result<JoinHandle<!>, E>", false),
            ("Result<Vec<Result<!, E>>, E>", false),
            ("Result<fn() -> !, E>", false),
            ("Result<impl Future<Output = !>, E>", false),
            ("Result<(), Infallible>", false),
            ("Option<Sender<Infallible>>", false),
        ] {
            assert_eq!(is_endless(&parse(output), false), expected, "{output}");
        }
    }

    #[test]
    fn a_generic_type_named_infallible_is_not_the_never_type() {
        assert!(is_never(&parse("Infallible")));
        assert!(!is_never(&parse("Infallible<u8>")));
    }

    #[test]
    fn an_output_that_holds_a_lock_error_is_a_result_under_any_name() {
        assert!(is_endless(&parse("Answer<!>"), true));
        assert!(!is_endless(&parse("Answer<JoinHandle<!>>"), true));
    }
}
