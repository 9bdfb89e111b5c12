//! Where the entries of a YAML document's mappings and sequences lie in its text.

use serde_saphyr::granit_parser::{Event, Parser, Span, StrInput, StructureStyle};

/// A mapping or a sequence.
pub(super) struct Collection {
    /// Whether it is written in brackets.
    pub is_flow: bool,
    pub entries: Vec<Entry>,
    /// Whether an edit names something in it.
    pub is_edited: bool,
}

/// A key with its value, or an item.
pub(super) struct Entry {
    pub key: Option<String>,
    /// The offset of the key, of the dash, or of an item in brackets.
    pub start: usize,
    /// The offset after the colon or the dash.
    pub value_start: usize,
    pub end: usize,
    /// The value, unless it is a scalar or an alias.
    pub collection: Option<Box<Collection>>,
    pub change: Change,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    None,
    Replaced,
    Removed,
    /// The entry is not in the text.
    Added,
}

/// Returns the root of the first document as an entry, or `None` if the text is not YAML.
pub(super) fn read(text: &str) -> Option<Entry> {
    let mut reader = Reader {
        text,
        parser: Parser::new_from_str(text),
        offset: text.len() - text.trim_start_matches('\u{feff}').len(),
    };
    loop {
        let (event, span) = reader.next_event()?;
        if let Event::DocumentStart { explicit: true, .. } = event {
            reader.offset = span.end.byte_offset()?;
        }
        if event.is_node() {
            return reader.entry(None, reader.next_token(), &event, span);
        }
    }
}

/// Follows the parser's events. They leave out the colons, dashes and commas, which are looked up between them.
struct Reader<'a> {
    text: &'a str,
    parser: Parser<'a, StrInput<'a>>,
    /// The end of what has been read.
    offset: usize,
}

impl<'a> Reader<'a> {
    fn next_event(&mut self) -> Option<(Event<'a>, Span)> {
        self.parser.next_event()?.ok()
    }

    fn next_token(&self) -> usize {
        skip_blanks(self.text, self.offset)
    }

    /// Moves past an indicator, if it comes next.
    fn take(&mut self, indicator: char) {
        let token = self.next_token();
        if self.text[token..].starts_with(indicator) {
            self.offset = token + 1;
        }
    }

    fn entry(
        &mut self,
        key: Option<String>,
        start: usize,
        value: &Event<'_>,
        span: Span,
    ) -> Option<Entry> {
        let value_start = self.offset.max(start);
        let collection = match value {
            Event::MappingStart { style, .. } | Event::SequenceStart { style, .. } => {
                let is_mapping = matches!(value, Event::MappingStart { .. });
                let is_flow = matches!(style, StructureStyle::Flow);
                Some(Box::new(self.collection(is_mapping, is_flow, span)?))
            }
            Event::Scalar { style, .. } if style.is_omitted() => None,
            _ => {
                // The span of a block scalar reaches into the next line.
                let read = self.text[..span.end.byte_offset()?].trim_end_matches(' ');
                self.offset = read.strip_suffix('\n').unwrap_or(read).len();
                None
            }
        };
        Some(Entry {
            key,
            start,
            value_start,
            end: self.offset.max(value_start),
            collection,
            change: Change::None,
        })
    }

    fn collection(&mut self, is_mapping: bool, is_flow: bool, span: Span) -> Option<Collection> {
        let start = span.start.byte_offset()?;
        // The mapping in `[a: 1]` has no brackets of its own.
        let has_brackets =
            is_flow && self.text[start..].starts_with(if is_mapping { '{' } else { '[' });
        if is_flow || is_mapping {
            self.offset = start + usize::from(has_brackets);
        } else {
            while self.text[self.next_token()..].starts_with(['&', '!']) {
                let anchor_or_tag = self.next_token();
                self.offset =
                    anchor_or_tag + self.text[anchor_or_tag..].find(char::is_whitespace)?;
            }
        }
        let mut entries = Vec::new();
        loop {
            let (event, span) = self.next_event()?;
            if matches!(event, Event::MappingEnd { .. } | Event::SequenceEnd { .. }) {
                if has_brackets {
                    self.offset = span.start.byte_offset()? + 1;
                }
                return Some(Collection {
                    is_flow,
                    entries,
                    is_edited: false,
                });
            }
            if is_flow {
                self.take(',');
            }
            let start = self.next_token();
            if is_mapping {
                self.entry(None, start, &event, span)?;
                self.take(':');
                let key = event.scalar().map(|(key, _)| key.to_owned());
                let (value, span) = self.next_event()?;
                entries.push(self.entry(key, start, &value, span)?);
            } else {
                if !is_flow {
                    self.take('-');
                }
                entries.push(self.entry(None, start, &event, span)?);
            }
        }
    }
}

/// Returns the first offset from `offset` on that is neither in white space nor in a comment.
pub(super) fn skip_blanks(text: &str, offset: usize) -> usize {
    let mut rest = text[offset..].trim_ascii_start();
    while rest.starts_with('#') {
        rest = rest
            .split_once('\n')
            .map_or("", |(_, next)| next.trim_ascii_start());
    }
    text.len() - rest.len()
}
