//! Source positions for CEL error messages. The parser keeps no positions, so the n-th occurrence of a token in the AST is
//! matched with its n-th occurrence in the source.

/// A token that an error can point to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// An operator: `==`, `in`, `?`, `[`.
    Operator(&'static str),
    /// `.name`
    Field(String),
    /// `name`
    Name(String),
    /// `name(`
    Call(String),
}

/// Returns the tokens of an expression with their columns, counted from 1.
pub(super) fn tokens(text: &str) -> Vec<(Token, usize)> {
    const OPERATORS: [&str; 17] = [
        "==", "!=", "<=", ">=", "&&", "||", "<", ">", "+", "-", "*", "/", "%", "!", "?", "[", "in",
    ];
    let chars = text.chars().collect::<Vec<_>>();
    let mut found = Vec::new();
    let mut at = 0;
    // The column of the dot before a name.
    let mut dot = None;
    while at < chars.len() {
        let character = chars[at];
        if character == '"' || character == '\'' {
            at = end_of_string(&chars, at);
            dot = None;
        } else if character.is_ascii_alphabetic() || character == '_' {
            let start = at;
            while at < chars.len() && (chars[at].is_ascii_alphanumeric() || chars[at] == '_') {
                at += 1;
            }
            let name = chars[start..at].iter().collect::<String>();
            let is_call = chars[at..]
                .iter()
                .position(|character| !character.is_whitespace())
                .filter(|space| chars[at + space] == '(');
            match (is_call, dot.take()) {
                (Some(space), _) => found.push((Token::Call(name), at + space + 1)),
                (None, Some(dot)) => found.push((Token::Field(name), dot)),
                (None, None) if name == "in" => found.push((Token::Operator("in"), start + 1)),
                (None, None) => found.push((Token::Name(name), start + 1)),
            }
        } else if character.is_ascii_digit() {
            while at < chars.len() && (chars[at].is_ascii_alphanumeric() || chars[at] == '.') {
                at += 1;
            }
        } else if character == '.' {
            dot = Some(at + 1);
            at += 1;
            if chars.get(at) == Some(&'?') {
                at += 1;
            }
        } else {
            let rest = chars[at..].iter().take(2).collect::<String>();
            match OPERATORS
                .iter()
                .find(|operator| rest.starts_with(**operator))
            {
                Some(operator) => {
                    found.push((Token::Operator(operator), at + 1));
                    at += operator.len();
                }
                None => at += 1,
            }
        }
    }
    found
}

/// Returns the index after the string literal that begins at `start`.
fn end_of_string(chars: &[char], start: usize) -> usize {
    let quote = chars[start];
    let long = chars[start..].starts_with(&[quote; 3]);
    let end = if long { vec![quote; 3] } else { vec![quote] };
    let mut at = start + end.len();
    while at < chars.len() {
        if chars[at] == '\\' {
            at += 2;
        } else if chars[at..].starts_with(&end) {
            return at + end.len();
        } else {
            at += 1;
        }
    }
    chars.len()
}

/// Formats an error as cel-go does, with the source line and a caret.
pub(super) fn error(text: &str, column: usize, why: &str) -> String {
    // `column` counts characters from the start of the expression, so convert it to a line and a column.
    let mut left = column.saturating_sub(1);
    for (number, line) in (1..).zip(text.split('\n')) {
        let length = line.chars().count();
        if left <= length {
            let dots = ".".repeat(left);
            return format!(
                "ERROR: <input>:{number}:{}: {why}\n | {line}\n | {dots}^",
                left + 1
            );
        }
        left -= length + 1;
    }
    format!("ERROR: <input>:1:1: {why}\n | {text}\n | ^")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_have_their_columns() {
        let text = "self.a == 'x == y' && b.c( 1 ) in d[0]";
        let want = [
            (Token::Name("self".into()), 1),
            (Token::Field("a".into()), 5),
            (Token::Operator("=="), 8),
            (Token::Operator("&&"), 20),
            (Token::Name("b".into()), 23),
            (Token::Call("c".into()), 26),
            (Token::Operator("in"), 32),
            (Token::Name("d".into()), 35),
            (Token::Operator("["), 36),
        ];
        assert_eq!(tokens(text), want);
        assert_eq!(
            error("a\nbc d", 6, "no"),
            "ERROR: <input>:2:4: no\n | bc d\n | ...^"
        );
    }
}
