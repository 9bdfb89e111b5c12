//! A `fieldOverrider` changes only what it names.

use evenkeel_render::overrides::document;
use proptest::{prelude::*, sample::Index};
use serde_json::{Value, json};

/// Scalars that lose their text, or their meaning, when they are read and printed again.
const YAML_SCALARS: [&str; 13] = [
    "0644",
    "012345678901",
    "1.10",
    "NO",
    "12345678901234567890123",
    "2026-01-02",
    "0x1F",
    "~",
    "'it''s'",
    "\"a\\tb\"",
    "12:30",
    "1e3",
    "é x",
];
const JSON_SCALARS: [&str; 6] = [
    "1.10",
    "12345678901234567890123",
    "1E3",
    "\"\\u00e9\"",
    "\"a\\/b\"",
    "null",
];

fn overridden(form: &str, text: &str, operations: &Value) -> Result<String, String> {
    let mut object = json!({"file": text});
    let overrider =
        serde_json::from_value(json!({"fieldPath": "/file", form: operations})).unwrap();
    document::apply(&mut object, &overrider).map_err(|error| error.to_string())?;
    Ok(object["file"].as_str().unwrap().to_owned())
}

#[derive(Clone, Debug)]
enum Node {
    Scalar(Index),
    /// Whether it is a list, whether it is on one line, and its children.
    Parent(bool, bool, Vec<Node>),
}

fn documents() -> impl Strategy<Value = Node> {
    let parent = |child| {
        (
            any::<bool>(),
            any::<bool>(),
            prop::collection::vec(child, 1..4),
        )
            .prop_map(|(a, b, c)| Node::Parent(a, b, c))
    };
    parent(
        any::<Index>()
            .prop_map(Node::Scalar)
            .prop_recursive(3, 20, 3, parent)
            .boxed(),
    )
}

/// A document's text, and its pieces in their order. Each has the path of the node that it belongs to.
#[derive(Default)]
struct Document {
    is_json: bool,
    text: String,
    pieces: Vec<(String, String)>,
    /// Each node's path, with whether its parent is a list.
    paths: Vec<(String, bool)>,
}

impl Document {
    fn piece(&mut self, path: &str, piece: &str) {
        self.text += piece;
        self.pieces.push((path.to_owned(), piece.to_owned()));
    }

    fn write(&mut self, node: &Node, path: &str, in_line: bool) {
        let (is_list, is_line, children) = match node {
            Node::Scalar(index) => {
                return self.piece(
                    path,
                    index.get::<&str>(if self.is_json {
                        &JSON_SCALARS[..]
                    } else {
                        &YAML_SCALARS
                    }),
                );
            }
            Node::Parent(is_list, is_line, children) => (*is_list, *is_line || in_line, children),
        };
        let (has_brackets, indent) = (
            is_line || self.is_json,
            "  ".repeat(path.matches('/').count()),
        );
        let brackets = if is_list { ["[", "]"] } else { ["{", "}"] }
            .map(|one| if has_brackets { one } else { "" });
        self.text += brackets[0];
        for (index, child) in children.iter().enumerate() {
            let key = if is_list {
                index.to_string()
            } else {
                ["z", "on", "a"][index].to_owned()
            };
            let path = format!("{path}/{key}");
            self.paths.push((path.clone(), is_list));
            self.text += if has_brackets && index > 0 { "," } else { "" };
            if !is_line {
                self.text = format!("{}\n{indent}", self.text.trim_end());
            }
            match (is_list, self.is_json) {
                (true, _) => self.text += if has_brackets { "" } else { "- " },
                (false, true) => self.piece(&path, &format!("\"{key}\":")),
                (false, false) => {
                    self.piece(&path, &format!("{key}:"));
                    self.text += " ";
                }
            }
            self.write(child, &path, is_line);
            if !has_brackets && matches!(child, Node::Scalar(_)) {
                self.piece(&path, &format!(" # about {path}"));
            }
        }
        self.text += brackets[1];
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn all_other_scalars_keys_and_comments_keep_their_text_and_order(
        node in documents(), is_json: bool, at: Index,
        operator in prop::sample::select(vec!["add", "replace", "remove"]),
        value in prop::sample::select(vec![json!("eu"), json!("NO"), json!("a: b\n# c"), json!(1), json!(""), json!({"k": ["0644"]}), json!([])]),
    ) {
        let mut document = Document { is_json, ..Document::default() };
        document.write(&node, "", false);
        let (path, is_in_list) = at.get(&document.paths).clone();
        let path = if operator == "add" && !is_in_list { format!("{path}-new") } else { path };
        let mut operation = json!({"subPath": path, "operator": operator});
        if operator != "remove" {
            operation["value"] = value;
        }
        let edited = overridden(if is_json { "json" } else { "yaml" }, &format!("{}\n", document.text), &json!([operation]));
        let edited = edited.map_err(|error| TestCaseError::fail(format!("{error}\n{}", document.text)))?;
        let mut rest = edited.as_str();
        for (own, piece) in &document.pieces {
            if operator == "add" || !format!("{own}/").starts_with(&format!("{path}/")) {
                let found = rest.split_once(piece.as_str());
                rest = found.ok_or_else(|| TestCaseError::fail(format!("{piece:?} of\n{}\nis not in\n{edited}", document.text)))?.1;
            }
        }
    }
}

#[test]
fn an_edit_is_made_in_place_or_fails() {
    let shared = "base: &base {a: 1}\nderived:\n  <<: *base\n";
    for (text, (operator, path, value), expected) in [
        (
            "# top\nmode: 0644 # octal\nhost: x # here\n",
            ("replace", "/host", json!("eu")),
            Ok("# top\nmode: 0644 # octal\nhost: eu # here\n"),
        ),
        (
            "a: x\r\nb: 1.10\r\n",
            ("replace", "/a", json!("no")),
            Ok("a: \"no\"\r\nb: 1.10\r\n"),
        ),
        (
            "---\n80: x\nb: |\n  text\n",
            ("replace", "/80", json!("0644")),
            Ok("---\n80: \"0644\"\nb: |\n  text\n"),
        ),
        (
            "a: |\n  text\nb: 1",
            ("replace", "/a", json!(2)),
            Ok("a: 2\nb: 1"),
        ),
        ("a:\nb: 1", ("replace", "/a", json!(2)), Ok("a: 2\nb: 1")),
        (
            "a:\n- 1\n- 2\n",
            ("add", "/a/-", json!(3)),
            Ok("a:\n- 1\n- 2\n- 3\n"),
        ),
        (
            "a: [1, 2]\n",
            ("replace", "/a/-1", json!(3)),
            Ok("a: [1, 3]\n"),
        ),
        (
            "a: 1\n",
            ("replace", "", json!({"b": 2})),
            Ok("{\"b\":2}\n"),
        ),
        (
            shared,
            ("replace", "/derived/a", json!(2)),
            Ok("base: &base {a: 1}\nderived:\n  <<: *base\n  a: 2\n"),
        ),
        (
            shared,
            ("replace", "/base/a", json!(2)),
            Err("/base/a cannot be changed alone"),
        ),
        (
            "a: 1\n---\nb: 2\n",
            ("replace", "/a", json!(2)),
            Err("it has several documents"),
        ),
    ] {
        let found = overridden(
            "yaml",
            text,
            &json!([{"operator": operator, "subPath": path, "value": value}]),
        );
        match expected {
            Ok(expected) => assert_eq!(found.as_deref(), Ok(expected)),
            Err(why) => assert!(
                found.as_ref().is_err_and(|error| error.contains(why)),
                "{found:?}"
            ),
        }
    }
}

fn replace_level(text: &str) -> Result<String, String> {
    overridden(
        "yaml",
        text,
        &json!([{"operator": "replace", "subPath": "/level", "value": "debug"}]),
    )
}

#[test]
fn files_as_people_write_them_are_edited() {
    for (text, operations, expected) in [
        (
            "\u{feff}a: 1\r\nb: 2\r\n",
            json!([{"operator": "remove", "subPath": "/a"}, {"operator": "add", "subPath": "/c", "value": 3}]),
            "\u{feff}b: 2\r\nc: 3\r\n",
        ),
        (
            "%YAML 1.2\n---\n# top\nlist: &list !!seq\n- a # first\n- b\n...\n",
            json!([{"operator": "add", "subPath": "/list/0", "value": "z"}, {"operator": "remove", "subPath": "/list/2"}]),
            "%YAML 1.2\n---\n# top\nlist: &list !!seq\n- z\n- a # first\n...\n",
        ),
        (
            "a: [1, 2, 3]\nb: {x: 1, y: 2}\n",
            json!([{"operator": "remove", "subPath": "/a/0"}, {"operator": "remove", "subPath": "/a/1"}, {"operator": "add", "subPath": "/a/-", "value": 4},
                {"operator": "remove", "subPath": "/b/y"}, {"operator": "add", "subPath": "/b/z", "value": {}}, {"operator": "add", "subPath": "/b/z/k", "value": 1}]),
            "a: [2, 4]\nb: {x: 1, z: {\"k\":1}}\n",
        ),
        (
            "a:\n  text: |+\n    kept\n\nb:   1   # aligned\n",
            json!([{"operator": "add", "subPath": "/a/new", "value": 1}, {"operator": "replace", "subPath": "/b", "value": 2}]),
            "a:\n  text: |+\n    kept\n\n  new: 1\nb:   2   # aligned\n",
        ),
        (
            "l:\n- name: a\n  x: 1\n  v: 1\n- - y\n  - z\n",
            json!([{"operator": "remove", "subPath": "/l/0/name"}, {"operator": "remove", "subPath": "/l/0/x"}, {"operator": "remove", "subPath": "/l/1/0"}]),
            "l:\n- v: 1\n- - z\n",
        ),
        (
            "a: |\n  t\nb: 1\n  # deep\nc: >- # why\n  x\n",
            json!([{"operator": "remove", "subPath": "/b"}, {"operator": "replace", "subPath": "/c", "value": "\u{7f}"}]),
            "a: |\n  t\nc: \"\\u007f\" # why\n",
        ),
        (
            "m: {x: 1, y}\nl: [a: 1, b]\n",
            json!([{"operator": "replace", "subPath": "/m/y", "value": 2}, {"operator": "add", "subPath": "/l/0/z", "value": 3}]),
            "m: {x: 1, y: 2}\nl: [{a: 1, z: 3}, b]\n",
        ),
        (
            "l: [\n  a, # one\n  b, # two\n  c\n]\n",
            json!([{"operator": "remove", "subPath": "/l/1"}, {"operator": "add", "subPath": "/l/-", "value": "d"}]),
            "l: [\n  a, # one\n  c,\n  d\n]\n",
        ),
        (
            "a:\n- only\nb: 1",
            json!([{"operator": "remove", "subPath": "/a/0"}, {"operator": "add", "subPath": "/c", "value": 2}]),
            "a: []\nb: 1\nc: 2",
        ),
    ] {
        assert_eq!(
            overridden("yaml", text, &operations).as_deref(),
            Ok(expected)
        );
    }
}

/// Returns documents of about this many bytes, whose shapes are costly in different ways.
fn large_documents(bytes: usize) -> Vec<(&'static str, String)> {
    let repeat = |line: &str| line.repeat(bytes / line.len());
    let numbered = |line: fn(usize) -> String| {
        (0..bytes / line(10_000).len())
            .map(line)
            .collect::<String>()
    };
    let all = [
        (
            "a folded scalar",
            format!("allowed: hosts\n{}", repeat("  - x\n")),
        ),
        ("a block scalar", format!("text: |\n{}", repeat("  line\n"))),
        (
            "a quoted scalar",
            format!("text: \"{}\"\n", repeat("a\\n\n ")),
        ),
        ("keys", numbered(|number| format!("key{number}: value\n"))),
        ("items", format!("items:\n{}", repeat("- a: 1\n"))),
        ("one line", format!("items: [{}]\n", repeat("1,"))),
        ("comments", repeat("# about\n")),
        (
            "aliases",
            format!("base: &a {{k: v}}\nall:\n{}", repeat("- *a\n")),
        ),
        (
            "anchors",
            numbered(|number| format!("k{number}: &a{number} v\n")),
        ),
        (
            "merge keys",
            format!("base: &a {{k: v}}\nall:\n{}", repeat("- <<: *a\n")),
        ),
    ];
    all.map(|(shape, text)| (shape, format!("level: info\n{text}")))
        .into()
}

#[test]
fn the_time_grows_with_the_length_alone() {
    let time = |shape: &str, text: &str| {
        let start = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
        let edited = replace_level(text).unwrap_or_else(|error| panic!("{shape}: {error:.300}"));
        assert!(edited == text.replacen("info", "debug", 1), "{shape}");
        std::time::SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap()
            .saturating_sub(start)
    };
    for ((shape, small), (_, large)) in large_documents(2_000).iter().zip(&large_documents(200_000))
    {
        let small = time(shape, small).max(std::time::Duration::from_millis(2));
        let large = time(shape, large);
        // A hundred times the text would take ten thousand times as long if the work were quadratic.
        assert!(large < small * 1500, "{shape}: {small:?} and {large:?}");
    }
}

#[test]
fn aliases_that_expand_without_end_are_refused() {
    let levels = (1..30).map(|level| format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1));
    let doubling = format!("level: info\na0: &a0 x\n{}", levels.collect::<String>());
    let long = format!(
        "level: info\ntext: &a {}\nall: [{}]\n",
        "x".repeat(500_000),
        "*a,".repeat(100_000)
    );
    for text in [doubling, long] {
        assert!(replace_level(&text).is_err());
    }
}

#[test]
fn an_addition_leaves_the_block_scalar_at_the_end_of_a_file_as_it_is() {
    let addition = json!([{"subPath": "/b", "operator": "add", "value": 1}]);
    for text in ["a: |\n  line", "a:\n  inner: >\n    line", "a: |-\n  line"] {
        let mut expected: Value = serde_saphyr::from_str(text).unwrap();
        expected["b"] = json!(1);
        let edited = overridden("yaml", text, &addition).unwrap();
        assert_eq!(
            serde_saphyr::from_str::<Value>(&edited).unwrap(),
            expected,
            "{edited}"
        );
    }
}
