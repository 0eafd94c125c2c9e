//! Checks that no log statement formats a value with `Debug`, whose output, such as `Some(NodeId(3))`, is for Rust
//! programmers. A field of type `&str` is quoted and escaped without it.

use std::path::Path;

use proc_macro2::{TokenStream, TokenTree};

const LOG_MACROS: [&str; 6] = ["trace", "debug", "info", "warn", "error", "event"];

/// Returns a problem for each log statement in a source file that has a `?field` or a `{:?}`.
pub fn check(path: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    if path.components().any(|part| part.as_os_str() == "src") {
        // The compiler reports a file that cannot be tokenized.
        find(text.parse().unwrap_or_default(), &mut found);
    }
    let advice = "log a &str, a number or a %value instead of Debug output";
    found.into_iter().map(|arguments| format!("{}: {advice}: {arguments:.80}", path.display())).collect()
}

fn find(tokens: TokenStream, found: &mut Vec<String>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        match &tokens[..at] {
            [.., TokenTree::Ident(name), TokenTree::Punct(bang)]
                if bang.as_char() == '!' && LOG_MACROS.iter().any(|known| name == known) =>
            {
                found.extend(uses_debug(group.stream()).then(|| group.stream().to_string()));
            }
            _ => find(group.stream(), found),
        }
    }
}

fn uses_debug(arguments: TokenStream) -> bool {
    let mut starts_value = true;
    arguments.into_iter().any(|token| {
        let punct = if let TokenTree::Punct(punct) = &token { punct.as_char() } else { ' ' };
        let is_sigil = std::mem::replace(&mut starts_value, matches!(punct, ',' | '=')) && punct == '?';
        match token {
            TokenTree::Literal(literal) => literal.to_string().contains("?}"),
            TokenTree::Group(group) => uses_debug(group.stream()),
            _ => is_sigil,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(statement: &str) -> usize {
        check(Path::new("crates/a/src/b.rs"), &format!("fn f() {{ if a {{ {statement}; }} }}")).len()
    }

    #[test]
    fn debug_fields_and_placeholders_are_found() {
        for statement in [
            r#"warn!(?code, "rejected")"#,
            r#"tracing::error!(%address, node = ?to.node, "unreachable")"#,
            r#"debug!("idle for {idle:#?}")"#,
            r#"info!(isr = %format!("{:?}", isr), "changed")"#,
        ] {
            assert_eq!(problems(statement), 1, "{statement}");
        }
    }

    #[test]
    fn question_mark_operator_and_other_macros_are_allowed() {
        assert_eq!(problems(r#"info!(size = file.size()?, %name, "why?"); panic!("{state:?}")"#), 0);
    }
}
