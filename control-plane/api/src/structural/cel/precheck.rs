//! A syntax and depth check that runs before the CEL parser, in linear time and with bounded stack use.
//!
//! The parser bounds neither: it recurses along a chain such as `1+1+…`, and after a syntax error it can take seconds and
//! hundreds of megabytes to find the next thousand. The grammar is that of the CEL language definition, without message
//! literals (`Name{…}`), because schemas define no message types.

/// The maximum nesting depth. Brackets, conditionals and each link of an operator or field chain count as one level.
pub(super) const MAX_DEPTH: usize = 100;

/// The reason why an expression was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PrecheckError {
    TooDeep,
    /// A syntax error at this byte offset.
    Syntax(usize),
}

/// Checks an expression and returns the first error.
pub(super) fn check(text: &str) -> Result<(), PrecheckError> {
    let mut reader = Reader {
        length: text.len(),
        rest: text,
        open: 0,
    };
    reader.skip(0);
    reader.expression()?;
    reader.require(reader.rest.is_empty())
}

/// The depth of the subexpression that was read.
type Depth = Result<usize, PrecheckError>;

fn deeper(depth: usize) -> Depth {
    (depth < MAX_DEPTH)
        .then_some(depth + 1)
        .ok_or(PrecheckError::TooDeep)
}

struct Reader<'t> {
    length: usize,
    /// The input from the next token on.
    rest: &'t str,
    /// The number of expressions that are currently open.
    open: usize,
}

impl<'t> Reader<'t> {
    fn expression(&mut self) -> Depth {
        self.open = deeper(self.open)?;
        let mut depth = self.logic()?;
        if self.take("?") {
            depth = depth.max(self.logic()?);
            self.expect(":")?;
            depth = deeper(depth.max(self.expression()?))?;
        }
        self.open -= 1;
        Ok(depth)
    }

    /// Reads a chain of `||` and `&&`. It adds no depth, because the parser builds a balanced tree from it.
    fn logic(&mut self) -> Depth {
        let mut depth = self.chain()?;
        while self.take("||") || self.take("&&") {
            depth = depth.max(self.chain()?);
        }
        Ok(depth)
    }

    fn chain(&mut self) -> Depth {
        const OPERATORS: [&str; 11] = ["==", "!=", "<=", ">=", "<", ">", "+", "-", "*", "/", "%"];
        let mut depth = self.member()?;
        while OPERATORS.iter().any(|operator| self.take(operator))
            || (self.word() == "in" && self.take("in"))
        {
            depth = deeper(depth.max(self.member()?))?;
        }
        Ok(depth)
    }

    fn member(&mut self) -> Depth {
        let sign = if self.rest.starts_with('!') { "!" } else { "-" };
        while self.take(sign) {}
        let mut depth = self.primary()?;
        loop {
            let inner = if self.take("[") {
                self.take("?");
                let index = self.expression()?;
                self.expect("]")?;
                index
            } else if !self.take(".") {
                return Ok(depth);
            } else if self.take("?") || self.rest.starts_with('`') {
                self.field()?;
                0
            } else {
                self.call()?
            };
            depth = deeper(depth.max(inner))?;
        }
    }

    fn primary(&mut self) -> Depth {
        let signed = self.take("-");
        let number = number(self.rest.as_bytes(), signed);
        self.require(number.is_some() || !signed)?;
        let constant = Some(self.word()).filter(|word| CONSTANTS.contains(word));
        let literal = number.or(constant.map(str::len));
        if let Some(length) = literal.or_else(|| string(self.rest.as_bytes())) {
            self.skip(length);
            return Ok(1);
        }
        let inner = if self.take("(") {
            let inner = self.expression()?;
            self.expect(")")?;
            inner
        } else if self.take("[") {
            self.elements("]")?
        } else if self.take("{") {
            self.elements("}")?
        } else {
            self.take(".");
            self.call()?
        };
        deeper(inner)
    }

    /// Reads the elements of a list or map literal, and its closing bracket.
    fn elements(&mut self, end: &str) -> Depth {
        let (mut depth, mut more) = (0, !self.take(","));
        while more && !self.rest.starts_with(end) {
            self.take("?");
            depth = depth.max(self.expression()?);
            if end == "}" {
                self.expect(":")?;
                depth = depth.max(self.expression()?);
            }
            more = self.take(",");
        }
        self.expect(end).map(|()| depth)
    }

    /// Reads a name, and its arguments if it is a call.
    fn call(&mut self) -> Depth {
        self.name()?;
        if !self.take("(") || self.take(")") {
            return Ok(0);
        }
        let mut depth = self.expression()?;
        while self.take(",") {
            depth = depth.max(self.expression()?);
        }
        self.expect(")").map(|()| depth)
    }

    /// Reads a field name, which may be in backquotes.
    fn field(&mut self) -> Result<(), PrecheckError> {
        let Some(quoted) = self.rest.strip_prefix('`') else {
            return self.name();
        };
        let fits = |byte: &u8| byte.is_ascii_alphanumeric() || b"_.-/ ".contains(byte);
        let length = quoted.bytes().take_while(fits).count();
        self.require(length > 0 && quoted[length..].starts_with('`'))?;
        self.skip(length + 2);
        Ok(())
    }

    fn name(&mut self) -> Result<(), PrecheckError> {
        let word = self.word();
        let is_name = word.starts_with(|first: char| !first.is_ascii_digit());
        self.require(is_name && word != "in" && !CONSTANTS.contains(&word))?;
        self.skip(word.len());
        Ok(())
    }

    fn word(&self) -> &'t str {
        let fits = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        &self.rest[..self.rest.bytes().take_while(fits).count()]
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.rest.starts_with(token);
        if is_next {
            self.skip(token.len());
        }
        is_next
    }

    fn expect(&mut self, token: &str) -> Result<(), PrecheckError> {
        let taken = self.take(token);
        self.require(taken)
    }

    fn require(&self, holds: bool) -> Result<(), PrecheckError> {
        let here = self.length - self.rest.len();
        holds.then_some(()).ok_or(PrecheckError::Syntax(here))
    }

    /// Skips a token and the whitespace and comments after it.
    fn skip(&mut self, length: usize) {
        self.rest = self.rest[length..].trim_ascii_start();
        while self.rest.starts_with("//") {
            let next = self.rest.split_once('\n').map_or("", |(_, next)| next);
            self.rest = next.trim_ascii_start();
        }
    }
}

const CONSTANTS: [&str; 3] = ["true", "false", "null"];

/// Returns the length of the number literal at the start of `text`.
fn number(text: &[u8], signed: bool) -> Option<usize> {
    let digits = |from: usize, fits: fn(&u8) -> bool| {
        let count = text.iter().skip(from).take_while(|byte| fits(byte)).count();
        (count > 0).then_some(from + count)
    };
    let past = |at: usize, any: &[u8]| any.contains(text.get(at)?).then_some(at + 1);
    let whole = |end: usize| past(end, b"uU").filter(|_| !signed).unwrap_or(end);
    if text.starts_with(b"0x") {
        return digits(2, u8::is_ascii_hexdigit).map(whole);
    }
    let integer = digits(0, u8::is_ascii_digit);
    let fraction = past(integer.unwrap_or(0), b".").and_then(|at| digits(at, u8::is_ascii_digit));
    let exponent = past(fraction.or(integer)?, b"eE")
        .and_then(|at| digits(past(at, b"+-").unwrap_or(at), u8::is_ascii_digit));
    exponent.or(fraction).or(integer.map(whole))
}

/// Returns the length of the string or bytes literal at the start of `text`.
fn string(text: &[u8]) -> Option<usize> {
    let mut at = usize::from(b"bB".contains(text.first()?));
    let is_raw = b"rR".contains(text.get(at)?);
    at += usize::from(is_raw);
    let quotes = [*text.get(at).filter(|quote| b"'\"".contains(quote))?; 3];
    let is_long = text[at..].starts_with(&quotes);
    let end = if is_long { &quotes[..] } else { &quotes[..1] };
    at += end.len();
    while !text[at..].starts_with(end) {
        at += match text.get(at)? {
            b'\n' | b'\r' if !is_long => return None,
            b'\\' if !is_raw => 1 + escape(&text[at + 1..])?,
            _ => 1,
        };
    }
    Some(at + end.len())
}

/// Returns the length of the escape sequence after a backslash.
fn escape(text: &[u8]) -> Option<usize> {
    let (length, radix) = match text.first()? {
        b'0'..=b'3' => (3, 8),
        b'x' | b'X' => (3, 16),
        b'u' => (5, 16),
        b'U' => (9, 16),
        letter => return b"abfnrtv\"'\\?`".contains(letter).then_some(1),
    };
    let is_digit = |byte: &u8| char::from(*byte).is_digit(radix);
    text.get(1..length)?.iter().all(is_digit).then_some(length)
}

#[cfg(test)]
mod tests {
    use kube_cel::cel::parser::Parser;
    use proptest::{prelude::*, sample::select};

    use super::*;

    fn valid_expression() -> impl Strategy<Value = String> {
        let leaves = r#"a .a true null 1 1u 0xfU .5 1.5e-3 2E4 ')' "\"é" r'\' b'\377' '''a'b''' '\u00e9' [] [,] {} f() !!a --a !-1"#;
        let forms = "X+Y|X<=Y|X in Y|X&&Y|(X)?(Y):1|X[Y]|X[?Y]|(X).f(Y,1)|(X).?b|(X).`b-c`|[X,?Y,]|{X:Y}|X //)\n*Y";
        let leaf = select(leaves.split(' ').map(String::from).collect::<Vec<_>>());
        leaf.prop_recursive(2, 6, 2, move |inner| {
            let form = select(forms.split('|').collect::<Vec<_>>());
            (form, inner.clone(), inner)
                .prop_map(|(form, x, y)| form.replace('X', &x).replace('Y', &y))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1000))]

        #[test]
        fn it_finds_a_syntax_error_where_the_parser_finds_one(
            text in valid_expression(),
            at in any::<prop::sample::Index>(),
            typo in "[-!?:,.()\\]}'\\\\ 1au`]{0,2}",
        ) {
            prop_assert_eq!(check(&text), Ok(()), "{}", text);
            let mut letters = text.chars().collect::<Vec<_>>();
            let at = at.index(letters.len());
            letters.splice(at..=at, typo.chars());
            let text = String::from_iter(letters);
            let parsed = Parser::new().enable_optional_syntax(true).parse(&text);
            let is_broken = parsed.is_err_and(|errors| errors.to_string().contains("Syntax error"));
            match check(&text) {
                Ok(()) => prop_assert!(!is_broken, "{text}"),
                Err(PrecheckError::Syntax(at)) if text[at..].starts_with('{') => {}
                Err(_) => prop_assert!(is_broken, "{text}"),
            }
        }
    }
}
