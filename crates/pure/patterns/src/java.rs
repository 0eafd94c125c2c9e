//! Rewrites the escapes of `java.util.regex` that mean something else to `fancy-regex`.

/// The members of `\h`.
pub const HORIZONTAL_SPACE: &str = r"\t\x20\xA0\x{1680}\x{180E}\x{2000}-\x{200A}\x{202F}\x{205F}\x{3000}";

/// Returns the name that a class such as `\p{Alpha}` has in `[[:alpha:]]`. These classes are ASCII only.
pub fn posix_class(name: &str) -> Option<String> {
    const NAMES: &str = "Alnum Alpha ASCII Blank Cntrl Digit Graph Lower Print Punct Space Upper XDigit";
    NAMES.split(' ').any(|it| it == name).then(|| name.to_lowercase())
}

pub fn translate(java: &str) -> String {
    let mut pattern = String::new();
    let mut rest = java;
    while let Some((before, after)) = rest.split_once('\\') {
        pattern.push_str(before);
        let mut chars = after.chars();
        let Some(escaped) = chars.next() else { return pattern + "\\" };
        rest = chars.as_str();
        let mut class = |members: &str| {
            pattern.extend([if escaped.is_uppercase() { "[^" } else { "[" }, members, "]"]);
        };
        let posix = || {
            let (name, tail) = rest.strip_prefix('{')?.split_once('}')?;
            Some((posix_class(name)?, tail))
        };
        match escaped {
            'd' | 'D' => class("[:digit:]"),
            's' | 'S' => class("[:space:]"),
            'w' | 'W' => class("[:word:]"),
            'h' | 'H' => class(HORIZONTAL_SPACE),
            'p' | 'P' if let Some((name, tail)) = posix() => {
                class(&format!("[:{name}:]"));
                rest = tail;
            }
            'Q' => {
                let (literal, tail) = rest.split_once("\\E").unwrap_or((rest, ""));
                regex_syntax::escape_into(literal, &mut pattern);
                rest = tail;
            }
            '<' | '>' => pattern.push(escaped),
            _ => pattern.extend(['\\', escaped]),
        }
    }
    pattern + rest
}
