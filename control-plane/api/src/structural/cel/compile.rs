//! Compiles CEL validation rules: parsing, macro expansion, type checking and cost instrumentation.

use evenkeel_shared::field::FieldErrorKind;
use kube_cel::cel::{IdedExpr, common::ast::Expr, parser::Parser};
use serde_json::Value as Json;

use super::{
    check,
    expand::{children, expand},
    meter, position, precheck,
    precheck::{MAX_DEPTH, PrecheckError},
    types::{Root, Type},
};
use crate::structural::Props;

/// The maximum length of an expression in bytes.
const MAX_LENGTH: usize = 16 << 10;
/// The parser gives kube-apiserver's message for a syntax error, but its error recovery gets expensive quickly. It is run on
/// invalid input only if at most this many bytes, and this many opening brackets and conditionals, follow the error.
const ERROR_RECOVERY_LIMITS: (usize, usize) = (200, 12);

/// A compiled validation rule.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub text: String,
    pub expr: IdedExpr,
    pub message: String,
    pub message_expression: Option<IdedExpr>,
    pub reason: Option<FieldErrorKind>,
    /// The rule's `fieldPath`, with its leading dot or bracket. It is appended to the path of the value.
    pub field_path: String,
    /// Whether this is a transition rule, one that refers to `oldSelf`.
    pub uses_old: bool,
    /// Whether the rule also runs when there is no old value (`optionalOldSelf`).
    pub optional_old: bool,
}

/// A compilation error, by the field of the rule that has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CompileError {
    Rule(String),
    MessageExpression(String),
}

/// Compiles a rule of the schema node `props`. `root` says whether that node is the root of the resource.
pub(crate) fn rule(rule: &Json, props: &Props, root: bool) -> Result<Rule, CompileError> {
    let text = |field: &str| rule[field].as_str().unwrap_or_default().trim().to_owned();
    let optional_old = rule["optionalOldSelf"] == true;
    let type_ = Type::of(props, if root { Root::Yes } else { Root::No });
    let names = || {
        let old = if optional_old {
            Type::Optional(Box::new(type_.clone()))
        } else {
            type_.clone()
        };
        let mut names = vec![("self".to_owned(), type_.clone())];
        names.push(("oldSelf".to_owned(), old));
        names
    };
    let (expr, result) = compile_expression(&text("rule"), names())
        .map_err(|why| CompileError::Rule(format!("compilation failed: {why}")))?;
    if !matches!(result, Type::Bool | Type::Dyn) {
        return Err(CompileError::Rule(
            "cel expression must evaluate to a bool".into(),
        ));
    }
    let message_expression = match text("messageExpression") {
        text if text.is_empty() => None,
        text => {
            let (expr, result) = compile_expression(&text, names()).map_err(|why| {
                CompileError::MessageExpression(format!(
                    "messageExpression compilation failed: {why}"
                ))
            })?;
            if !matches!(result, Type::String | Type::Dyn) {
                return Err(CompileError::MessageExpression(
                    "messageExpression must evaluate to a string".into(),
                ));
            }
            Some(expr)
        }
    };
    Ok(Rule {
        uses_old: references_variable(&expr, "oldSelf"),
        text: text("rule"),
        expr,
        message: text("message"),
        message_expression,
        reason: match text("reason").as_str() {
            "FieldValueForbidden" => Some(FieldErrorKind::Forbidden),
            "FieldValueRequired" => Some(FieldErrorKind::Required),
            "FieldValueDuplicate" => Some(FieldErrorKind::Duplicate),
            _ => None,
        },
        field_path: text("fieldPath"),
        optional_old,
    })
}

/// Returns kube-apiserver's message for a cost that exceeds its budget.
pub(crate) fn over_budget_message(what: &str, cost: u64, budget: u64) -> String {
    let factor = cost as f64 / budget as f64;
    let factor = if factor > 100.0 {
        "more than 100x".to_owned()
    } else if factor < 1.5 {
        format!("{factor:.6}x")
    } else {
        format!("{factor:.1}x")
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    )
}

/// Parses an expression and checks its types.
pub(super) fn compile_expression<'p>(
    text: &str,
    names: Vec<(String, Type<'p>)>,
) -> Result<(IdedExpr, Type<'p>), String> {
    let mut expanded = expand(parse(text)?).ok_or("the expression is too large")?;
    let type_ = check::check(text, &expanded, names)?;
    meter::instrument(&mut expanded);
    Ok((expanded, type_))
}

/// Without optimization, thirteen levels of nesting overflow the parser's usual stack. An expression with more than a few brackets
/// is therefore parsed on a thread of its own, whose stack takes memory only as far as it is used.
const MAX_BRACKETS_IN_PLACE: usize = 6;
const PARSER_STACK_BYTES: usize = 64 << 20;

fn parse(text: &str) -> Result<IdedExpr, String> {
    if text.len() > MAX_LENGTH {
        return Err(format!("may not be longer than {MAX_LENGTH} bytes"));
    }
    match precheck::check(text) {
        Ok(()) => {}
        Err(PrecheckError::TooDeep) => {
            return Err(format!("may not be nested deeper than {MAX_DEPTH}"));
        }
        Err(PrecheckError::Syntax(at)) => {
            let ((before, rest), (bytes, brackets)) = (text.split_at(at), ERROR_RECOVERY_LIMITS);
            if rest.len() > bytes || rest.matches(['(', '[', '{', '?']).count() > brackets {
                let found = rest.chars().next().unwrap_or_default();
                let why = format!("Syntax error: mismatched input '{found}'");
                return Err(position::error(text, before.chars().count() + 1, &why));
            }
        }
    }
    if text.matches(['(', '[', '{', '?']).count() <= MAX_BRACKETS_IN_PLACE {
        return run_parser(text);
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(PARSER_STACK_BYTES);
        let parsing = thread
            .spawn_scoped(scope, || run_parser(text))
            .map_err(|error| format!("cannot be parsed now: {error}"))?;
        parsing
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn run_parser(text: &str) -> Result<IdedExpr, String> {
    // The parser miscounts once it exceeds its own recursion limit, so that limit is disabled. The precheck bounds the depth.
    let parser = Parser::new().max_recursion_depth(u16::MAX - 1);
    parser
        .enable_optional_syntax(true)
        .parse(text)
        .map_err(|mut found| {
            found.errors.truncate(check::MAX_ERRORS);
            found.to_string().replace("\n| ", "\n | ")
        })
}

fn references_variable(expr: &IdedExpr, name: &str) -> bool {
    let mut found = matches!(&expr.expr, Expr::Ident(other) if other == name);
    children(expr, &mut |child| found |= references_variable(child, name));
    found
}

/// Formats a rule for error messages, with all fields of kube-apiserver's internal type in their order.
pub(crate) fn format_rule(rule: &Json) -> String {
    let text = |field: &str| Json::from(rule[field].as_str().unwrap_or_default());
    evenkeel_shared::field::escape_html(&format!(
        "{{\"Rule\":{},\"Message\":{},\"MessageExpression\":{},\"Reason\":{},\"FieldPath\":{},\"OptionalOldSelf\":{}}}",
        text("rule"),
        text("message"),
        text("messageExpression"),
        rule["reason"],
        text("fieldPath"),
        rule["optionalOldSelf"],
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::structural::read::read;

    fn props() -> Props {
        read(&json!({"type": "object", "properties": {
            "n": {"type": "integer"}, "s": {"type": "string"}, "l": {"type": "array", "items": {"type": "string"}}}}))
    }

    #[test]
    fn deep_nesting_is_rejected_before_parsing() {
        for text in [
            "true ? 1 : ".repeat(101) + "1",
            "(')' + ".repeat(2000),
            "1+".repeat(8000) + "1",
            format!("self{}", ".a".repeat(8000)),
            format!("self{}", "[0]".repeat(5000)),
        ] {
            let why = parse(&text).err();
            assert_eq!(why.as_deref(), Some("may not be nested deeper than 100"));
        }
        parse(&format!("[{}]", "f(a.?b) ? '(' : 2, ".repeat(200))).unwrap();
        parse(&format!("{}1{}", "f(".repeat(98), ")".repeat(98))).unwrap();
        parse(".map(x, xdyn(size(.orValue(||{[dyn(.all(x, true||: .exists(k, v, dyn(in .s.exists(k, v, .exists(k, v, has(type(").unwrap_err();
        parse(&("true || ".repeat(200) + "true")).unwrap();
    }

    #[test]
    fn only_the_first_of_many_syntax_errors_is_reported() {
        let unclosed = format!("has(self{}?{}.a)", "(".repeat(78), "(".repeat(21));
        for (text, want) in [
            (
                "(+)".repeat(3000),
                "1:2: Syntax error: mismatched input '+'",
            ),
            (unclosed, "1:87: Syntax error: mismatched input '?'"),
        ] {
            let why = parse(&text).unwrap_err();
            assert!(
                why.starts_with(&format!("ERROR: <input>:{want}\n")),
                "{why}"
            );
            assert_eq!(why.lines().count(), 3);
        }
    }

    #[test]
    fn macro_expansion_is_bounded() {
        let bound = format!("cel.bind(x, [{}], ", "x,".repeat(1000));
        let text = format!("{}x))))", bound.repeat(4));
        let why = compile_expression(&text, Vec::new()).err();
        assert_eq!(why.as_deref(), Some("the expression is too large"));
    }

    #[test]
    fn errors_include_their_position() {
        let table = [
            (
                "self.n +",
                "ERROR: <input>:1:9: Syntax error: mismatched input '<EOF>' expecting {'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}\n | self.n +\n | ........^",
            ),
            (
                "self.s == 5",
                "ERROR: <input>:1:8: found no matching overload for '_==_' applied to '(string, int)'\n | self.s == 5\n | .......^",
            ),
            (
                "self.n > 1 && self.x == 1",
                "ERROR: <input>:1:19: undefined field 'x'\n | self.n > 1 && self.x == 1\n | ..................^",
            ),
            (
                "other == 1",
                "ERROR: <input>:1:1: undeclared reference to 'other' (in container '')\n | other == 1\n | ^",
            ),
            (
                "self.l.all(x, x > 1)",
                "ERROR: <input>:1:17: found no matching overload for '_>_' applied to '(string, int)'\n | self.l.all(x, x > 1)\n | ................^",
            ),
            (
                "self.s.startsWith(1)",
                "ERROR: <input>:1:18: found no matching overload for 'startsWith' applied to 'string.(int)'\n | self.s.startsWith(1)\n | .................^",
            ),
            (
                "nope(self.s)",
                "ERROR: <input>:1:5: undeclared reference to 'nope' (in container '')\n | nope(self.s)\n | ....^",
            ),
            (
                "self.n.x == 1",
                "ERROR: <input>:1:7: type 'int' does not support field selection\n | self.n.x == 1\n | ......^",
            ),
        ];
        for (text, want) in table {
            let problem = rule(&json!({"rule": text}), &props(), false).unwrap_err();
            assert_eq!(
                problem,
                CompileError::Rule(format!("compilation failed: {want}")),
                "{text}"
            );
        }
        let problem = rule(&json!({"rule": "self.n"}), &props(), false).unwrap_err();
        assert_eq!(
            problem,
            CompileError::Rule("cel expression must evaluate to a bool".into())
        );
    }

    #[test]
    fn valid_rules_compile() {
        for text in [
            "self.n in [1, 2] && !(self.s in self.l)",
            "self.l.map(x, x.size()).sum() > 1",
            "self.l.filter(x, x.matches('^a')).size() > 0 || self.l.exists_one(x, x == 'b')",
            "self.l.all(i, v, i > 0 && v != '')",
            "cel.bind(x, self.n, x > 1)",
            "self.?s.orValue('x') == 'x'",
            "quantity(self.s).isLessThan(quantity('1k'))",
            "sets.contains(self.l, ['a'])",
            "type(self.n) == int && dyn(self.n) == 1",
            "has(self.s) ? self.s == 'a' : true",
            "oldSelf.n != self.n",
            "isURL(self.s) && url(self.s).getScheme() == 'https'",
            "ip.isCanonical(self.s) && cidr('10.0.0.0/8').containsIP(self.s)",
            "!format.dns1123Label().validate(self.s).hasValue()",
        ] {
            let compiled = rule(&json!({"rule": text}), &props(), false);
            assert!(compiled.is_ok(), "{text}: {compiled:?}");
        }
    }

    proptest! {
        /// Arbitrary input compiles or is rejected, and never panics.
        #[test]
        fn never_panics(text in "[a-z(){}\\[\\].,'\" 0-9=<>&|!?:+*/%-]{0,60}", before in "(self\\.[nsl]( == |\\.all\\(x, )?)?") {
            let _ = rule(&json!({"rule": format!("{before}{text}"), "messageExpression": text}), &props(), true);
        }
    }
}
