//! Parses the subset of XML that the AWS Query APIs use: elements and text.

use quick_xml::{Reader, events::Event};
use serde_json::{Map, Value};

/// The maximum nesting depth of elements.
const MAX_DEPTH: usize = 32;

/// Parses XML into JSON. An element becomes an object of its children, or its text if it has none. Children with the same name
/// become an array, and attributes are ignored. Returns `None` if the input is not XML or is nested too deeply.
pub(super) fn read(bytes: &[u8]) -> Option<Value> {
    let text = std::str::from_utf8(bytes).ok()?;
    let mut reader = Reader::from_str(text);
    let mut open = vec![Element::default()];
    loop {
        match reader.read_event().ok()? {
            Event::Start(tag) => {
                let name = tag.local_name();
                let name = name.as_ref().to_owned();
                open.push(Element {
                    name,
                    ..Element::default()
                });
                if open.len() > MAX_DEPTH {
                    return None;
                }
            }
            Event::Empty(tag) => {
                let name = tag.local_name();
                let name = name.as_ref().to_owned();
                open.last_mut()?.add(name, Value::String(String::new()));
            }
            Event::End(_) => {
                let element = open.pop()?;
                let name = element.name.clone();
                open.last_mut()?.add(name, element.into_value());
            }
            Event::Text(text) => open.last_mut()?.text.push_str(&text),
            Event::CData(text) => open.last_mut()?.text.push_str(&text),
            Event::GeneralRef(name) => {
                let element = open.last_mut()?;
                if let Some(c) = name.resolve_char_ref().ok()? {
                    element.text.push(c);
                } else {
                    let resolved = quick_xml::escape::resolve_predefined_entity(&name)?;
                    element.text.push_str(resolved);
                }
            }
            Event::Eof => break,
            Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
        }
    }
    let root = open.pop().filter(|_| open.is_empty())?;
    (!root.children.is_empty()).then_some(Value::Object(root.children))
}

#[derive(Default)]
struct Element {
    name: String,
    text: String,
    children: Map<String, Value>,
}

impl Element {
    fn add(&mut self, name: String, value: Value) {
        match self.children.get_mut(&name) {
            Some(Value::Array(list)) => list.push(value),
            Some(other) => *other = Value::Array(vec![other.take(), value]),
            None => {
                self.children.insert(name, value);
            }
        }
    }

    fn into_value(self) -> Value {
        if self.children.is_empty() {
            Value::String(self.text.trim().to_owned())
        } else {
            Value::Object(self.children)
        }
    }
}

/// Returns a value as a list, whether it is an array, a single element, empty or missing.
pub(super) fn list(value: Option<&Value>) -> Vec<&Value> {
    match value {
        Some(Value::Array(list)) => list.iter().collect(),
        Some(Value::String(text)) if text.is_empty() => Vec::new(),
        Some(other) => vec![other],
        None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_documents() {
        let table = [
            ("<a><b>x</b></a>", Some(json!({"a": {"b": "x"}}))),
            (
                "<?xml version=\"1.0\"?>\n<a xmlns=\"n\"> <b/> </a>",
                Some(json!({"a": {"b": ""}})),
            ),
            (
                "<s><i>1</i><i>2</i><i>3</i></s>",
                Some(json!({"s": {"i": ["1", "2", "3"]}})),
            ),
            ("<a>x &amp; &#60;y&gt;</a>", Some(json!({"a": "x & <y>"}))),
            ("<a><![CDATA[<b>]]></a>", Some(json!({"a": "<b>"}))),
            ("<n:a><n:b>1</n:b></n:a>", Some(json!({"a": {"b": "1"}}))),
            ("<a><b></a>", None),
            ("<a>", None),
            ("no xml", None),
            ("", None),
            ("<a>&unknown;</a>", None),
        ];
        for (text, want) in table {
            assert_eq!(read(text.as_bytes()), want, "{text}");
        }
        let deep = "<a>".repeat(MAX_DEPTH) + &"</a>".repeat(MAX_DEPTH);
        assert_eq!(read(deep.as_bytes()), None);
        assert_eq!(read(b"\xff\xfe"), None);
    }

    #[test]
    fn a_single_element_counts_as_a_list() {
        let table = [(json!(["a", "b"]), 2), (json!({"a": 1}), 1), (json!(""), 0)];
        for (value, want) in table {
            assert_eq!(list(Some(&value)).len(), want, "{value}");
        }
        assert!(list(None).is_empty());
    }
}
