//! The protobuf message table of the built-in Kubernetes types, parsed once from `messages.txt`. Both encodings use it: protobuf
//! looks fields up by number, and JSON by name.

use std::{collections::HashMap, sync::OnceLock};

use crate::by_name::ByName;

/// The first lines of the file describe its format.
static TEXT: &str = include_str!("messages.txt");

/// The name that marks a field whose value stands for its entire message in JSON.
pub(super) const WHOLE_MESSAGE: &str = "|";

/// The type of a field's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldType {
    String,
    Boolean,
    /// A 32-bit integer.
    Int32,
    /// A 64-bit integer.
    Int64,
    Double,
    Bytes,
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    Json,
    /// A message that wraps a list of strings.
    StringList,
    Message(MessageId),
}

/// How many values a field has, and whether it is serialized when empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cardinality {
    /// Omitted when zero, because the encoding does not distinguish zero from absent.
    OmitEmpty,
    /// Present even when zero.
    Always,
    /// Present even when zero, but only in JSON.
    AlwaysInJson,
    /// Absent, or a value that may be zero: a pointer in Go.
    Optional,
    /// Like `Optional`, but serialized as null in JSON when absent.
    Nullable,
    List,
    Map,
    /// A list that is serialized as null in JSON when absent.
    NullableList,
    NullableMap,
}

#[derive(Debug)]
pub(crate) struct Field {
    pub number: u64,
    /// The JSON name, or `None` for an inlined message, whose fields belong to the enclosing one.
    pub name: Option<&'static str>,
    pub cardinality: Cardinality,
    pub value_type: FieldType,
}

/// The index of a message in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageId(usize);

struct Message {
    name: &'static str,
    /// Sorted by number.
    fields: Vec<Field>,
    /// The declaring message and the index of each field, including the fields of inlined messages.
    by_name: ByName<&'static str, (MessageId, usize)>,
    /// See [`MessageTable::always_serialized`].
    always_serialized: Vec<(&'static str, Option<FieldType>)>,
}

pub(crate) struct MessageTable {
    ids: HashMap<&'static str, MessageId>,
    messages: Vec<Message>,
}

impl MessageTable {
    pub(crate) fn get() -> &'static Self {
        static TABLE: OnceLock<MessageTable> = OnceLock::new();
        TABLE.get_or_init(|| Self::read(TEXT))
    }

    /// Finds a message by name, such as `apps.v1.Deployment`.
    pub(crate) fn find(&self, name: &str) -> Option<MessageId> {
        self.ids.get(name).copied()
    }

    pub(crate) fn field(&self, message: MessageId, number: u64) -> Option<&Field> {
        let fields = &self.messages[message.0].fields;
        let index = fields.binary_search_by_key(&number, |field| field.number);
        index.ok().map(|index| &fields[index])
    }

    /// Finds a field by its JSON name.
    pub(crate) fn field_by_name(&self, message: MessageId, name: &str) -> Option<&Field> {
        let (of, at) = *self.messages[message.0].by_name.get(name)?;
        self.messages[of.0].fields.get(at)
    }

    /// Returns all fields with their JSON names, including the fields of inlined messages.
    pub(crate) fn fields(
        &self,
        message: MessageId,
    ) -> impl Iterator<Item = (&'static str, &Field)> {
        let by_name = self.messages[message.0].by_name.iter();
        by_name.filter_map(|(name, (of, at))| Some((*name, self.messages[of.0].fields.get(*at)?)))
    }

    /// Returns the fields that appear in JSON even when unset: as the zero value of the given type, or else as null.
    pub(crate) fn always_serialized(
        &self,
        message: MessageId,
    ) -> &[(&'static str, Option<FieldType>)] {
        &self.messages[message.0].always_serialized
    }

    /// Returns the name of a message, such as `apps.v1.Deployment`.
    pub(crate) fn name(&self, message: MessageId) -> &'static str {
        self.messages[message.0].name
    }

    /// Returns whether JSON is also decoded by this message. CRDs are not: their recursive schemas have their own parsers.
    pub(crate) fn is_typed(&self, message: MessageId) -> bool {
        !self.name(message).starts_with("apiextensions.")
    }

    fn read(text: &'static str) -> Self {
        let lines = || {
            text.lines()
                .filter(|line| !line.starts_with('#'))
                .map(|line| line.split_once(' ').unwrap_or((line, "")))
        };
        let ids = lines()
            .enumerate()
            .map(|(index, (name, _))| (name, MessageId(index)))
            .collect::<HashMap<_, _>>();
        let messages = lines()
            .map(|(name, fields)| {
                let fields = fields.split_whitespace();
                let mut fields = fields
                    .filter_map(|field| Field::read(field, &ids))
                    .collect::<Vec<_>>();
                fields.sort_unstable_by_key(|field| field.number);
                Message {
                    name,
                    fields,
                    by_name: ByName::default(),
                    always_serialized: Vec::new(),
                }
            })
            .collect();
        let mut table = Self { ids, messages };
        for index in 0..table.messages.len() {
            let by_name = ByName::<&str, _>::from_iter(table.names(MessageId(index)));
            let always_serialized = by_name.iter().filter_map(|(name, (of, at))| {
                let field = &table.messages[of.0].fields[*at];
                match field.cardinality {
                    Cardinality::Always | Cardinality::AlwaysInJson => {
                        Some((*name, Some(field.value_type)))
                    }
                    Cardinality::NullableList
                    | Cardinality::NullableMap
                    | Cardinality::Nullable => Some((*name, None)),
                    Cardinality::OmitEmpty
                    | Cardinality::Optional
                    | Cardinality::List
                    | Cardinality::Map => None,
                }
            });
            table.messages[index].always_serialized = always_serialized.collect();
            table.messages[index].by_name = by_name;
        }
        table
    }

    fn names(&self, message: MessageId) -> Vec<(&'static str, (MessageId, usize))> {
        let mut names = Vec::new();
        for (at, field) in self.messages[message.0].fields.iter().enumerate() {
            match (field.name, field.value_type) {
                (Some(name), _) => names.push((name, (message, at))),
                (None, FieldType::Message(of)) => names.extend(self.names(of)),
                (None, _) => {}
            }
        }
        names
    }
}

impl Field {
    /// Parses `number:name:type`.
    fn read(text: &'static str, ids: &HashMap<&'static str, MessageId>) -> Option<Self> {
        let (number, rest) = text.split_once(':')?;
        let (name, value_type) = rest.split_once(':')?;
        let (cardinality, value_type) = [
            ("*", Cardinality::Optional),
            ("?", Cardinality::Nullable),
            ("![]", Cardinality::NullableList),
            ("!{}", Cardinality::NullableMap),
            ("!", Cardinality::Always),
            ("+", Cardinality::AlwaysInJson),
            ("[]", Cardinality::List),
            ("{}", Cardinality::Map),
        ]
        .into_iter()
        .find_map(|(prefix, cardinality)| Some((cardinality, value_type.strip_prefix(prefix)?)))
        .unwrap_or((Cardinality::OmitEmpty, value_type));
        let value_type = match value_type {
            "s" => FieldType::String,
            "b" => FieldType::Boolean,
            "i" => FieldType::Int32,
            "l" => FieldType::Int64,
            "d" => FieldType::Double,
            "y" => FieldType::Bytes,
            "T" => FieldType::Time,
            "M" => FieldType::MicroTime,
            "Q" => FieldType::Quantity,
            "I" => FieldType::IntOrString,
            "R" => FieldType::Json,
            "L" => FieldType::StringList,
            name => FieldType::Message(*ids.get(name)?),
        };
        Some(Self {
            number: number.parse().ok()?,
            name: (name != "~").then_some(name),
            cardinality,
            value_type,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_table_parses() {
        let table = MessageTable::get();
        let lines = TEXT.lines().filter(|line| !line.starts_with('#'));
        for (line, fields) in lines.zip(&table.messages) {
            let mut numbers = fields
                .fields
                .iter()
                .map(|field| field.number)
                .collect::<Vec<_>>();
            assert_eq!(numbers.len() + 1, line.split_whitespace().count(), "{line}");
            numbers.dedup();
            assert!(
                numbers.is_sorted() && numbers.len() == fields.fields.len(),
                "{line}"
            );
        }
    }

    /// Typed decoding is recursive, and only the table bounds its depth.
    #[test]
    fn no_typed_message_is_recursive() {
        fn depth(table: &MessageTable, message: MessageId, above: usize) -> usize {
            assert!(above < 32, "{message:?}");
            let below =
                table.messages[message.0]
                    .fields
                    .iter()
                    .map(|field| match field.value_type {
                        FieldType::Message(of) => depth(table, of, above + 1),
                        _ => above,
                    });
            below.max().unwrap_or(above)
        }
        let table = MessageTable::get();
        let pod = table.find("core.v1.Pod").expect("a pod");
        assert!(depth(table, pod, 0) > 4);
        let all = (0..table.messages.len()).map(MessageId);
        for message in all.filter(|message| table.is_typed(*message)) {
            depth(table, message, 0);
        }
    }
}
