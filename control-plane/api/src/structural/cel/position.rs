//! Source positions for CEL error messages. The parser keeps no positions, so the n-th occurrence of a token in the AST is
//! matched with its n-th occurrence in the source.

/// A token that an error can point to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mention {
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
pub(super) fn mentions(text: &str) -> Vec<(Mention, usize)> {
    const OPERATORS: [&str; 17] = [
        "==", "!=", "<=", ">=", "&&", "||", "<", ">", "+", "-", "*", "/", "%", "!", "?", "[", "in",
    ];
    let letters = text.chars().collect::<Vec<_>>();
    let mut found = Vec::new();
    let mut at = 0;
    // The column of the dot before a name.
    let mut dot = None;
    while at < letters.len() {
        let letter = letters[at];
        if letter == '"' || letter == '\'' {
            at = end_of_text(&letters, at);
            dot = None;
        } else if letter.is_ascii_alphabetic() || letter == '_' {
            let start = at;
            while at < letters.len() && (letters[at].is_ascii_alphanumeric() || letters[at] == '_')
            {
                at += 1;
            }
            let name = letters[start..at].iter().collect::<String>();
            let is_call = letters[at..]
                .iter()
                .position(|letter| !letter.is_whitespace())
                .filter(|space| letters[at + space] == '(');
            match (is_call, dot.take()) {
                (Some(space), _) => found.push((Mention::Call(name), at + space + 1)),
                (None, Some(dot)) => found.push((Mention::Field(name), dot)),
                (None, None) if name == "in" => found.push((Mention::Operator("in"), start + 1)),
                (None, None) => found.push((Mention::Name(name), start + 1)),
            }
        } else if letter.is_ascii_digit() {
            while at < letters.len() && (letters[at].is_ascii_alphanumeric() || letters[at] == '.')
            {
                at += 1;
            }
        } else if letter == '.' {
            dot = Some(at + 1);
            at += 1;
            if letters.get(at) == Some(&'?') {
                at += 1;
            }
        } else {
            let rest = letters[at..].iter().take(2).collect::<String>();
            match OPERATORS
                .iter()
                .find(|operator| rest.starts_with(**operator))
            {
                Some(operator) => {
                    found.push((Mention::Operator(operator), at + 1));
                    at += operator.len();
                }
                None => at += 1,
            }
        }
    }
    found
}

/// Returns the index after the string literal that begins at `start`.
fn end_of_text(letters: &[char], start: usize) -> usize {
    let quote = letters[start];
    let long = letters[start..].starts_with(&[quote; 3]);
    let end = if long { vec![quote; 3] } else { vec![quote] };
    let mut at = start + end.len();
    while at < letters.len() {
        if letters[at] == '\\' {
            at += 2;
        } else if letters[at..].starts_with(&end) {
            return at + end.len();
        } else {
            at += 1;
        }
    }
    letters.len()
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
    fn mentions_have_their_columns() {
        let text = "self.a == 'x == y' && b.c( 1 ) in d[0]";
        let want = [
            (Mention::Name("self".into()), 1),
            (Mention::Field("a".into()), 5),
            (Mention::Operator("=="), 8),
            (Mention::Operator("&&"), 20),
            (Mention::Name("b".into()), 23),
            (Mention::Call("c".into()), 26),
            (Mention::Operator("in"), 32),
            (Mention::Name("d".into()), 35),
            (Mention::Operator("["), 36),
        ];
        assert_eq!(mentions(text), want);
        assert_eq!(
            error("a\nbc d", 6, "no"),
            "ERROR: <input>:2:4: no\n | bc d\n | ...^"
        );
    }
}
