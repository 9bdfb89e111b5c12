//! Documents that were made, compressed. A change of the table of kinds makes those of groups that changed anew.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use super::{Definitions, Packed, document, hash, swagger};
use crate::kind::{Kind, Table};

/// Documents that are kept: those that were made last.
const KEPT: usize = 128;

/// Held by the one request that is at work.
pub(crate) type Turn = Arc<tokio::sync::Mutex<()>>;

/// The documents of a server. To ask for one may take long, and blocks.
pub(crate) struct Cache {
    /// Apart from that of v3, whose documents are made much sooner.
    pub v2_turn: Turn,
    pub v3_turn: Turn,
    definitions: Definitions,
    made: Mutex<Vec<(String, Document)>>,
    index: Mutex<Option<(Arc<Table>, Bytes)>>,
    whole: Mutex<Option<(Arc<Table>, Whole)>>,
}

/// The document in v2, in its two encodings.
#[derive(Clone)]
struct Whole {
    json: Document,
    protobuf: Document,
}

/// One document.
#[derive(Clone)]
pub(crate) struct Document {
    pub hash: String,
    pub body: Packed,
}

impl Cache {
    pub fn new(definitions: Definitions) -> Self {
        Self {
            v2_turn: Turn::default(),
            v3_turn: Turn::default(),
            definitions,
            made: Mutex::default(),
            index: Mutex::default(),
            whole: Mutex::default(),
        }
    }

    /// Which documents there are.
    pub fn index(&self, table: &Arc<Table>) -> Bytes {
        let mut index = self.index.lock();
        if let Some((known, body)) = index.as_ref()
            && Arc::ptr_eq(known, table)
        {
            return body.clone();
        }
        let mut paths = Map::new();
        let definitions = self.definitions.hash();
        for ((group, version), kinds) in by_version(table) {
            let path = path(group, version);
            let hash = Self::hash(&definitions, &kinds);
            let url = format!("/openapi/v3/{path}?hash={hash}");
            paths.insert(path, json!({"serverRelativeURL": url}));
        }
        let body = Bytes::from(json!({"paths": paths}).to_string());
        *index = Some((Arc::clone(table), body.clone()));
        body
    }

    /// The document of a group and version. `None`: there is none.
    pub fn document(
        &self,
        table: &Table,
        group: &str,
        version: &str,
        title: (&str, &str),
    ) -> Option<Document> {
        let key = format!("{group}/{version}");
        let kinds = by_version(table).remove(&(group, version))?;
        let hash = Self::hash(&self.definitions.hash(), &kinds);
        let known = self
            .made
            .lock()
            .iter()
            .find(|(known, made)| *known == key && made.hash == hash)
            .map(|(_, made)| made.clone());
        if known.is_some() {
            return known;
        }
        let value = document::make(&kinds, title, &document::by_name(&self.definitions.text()));
        let document = Document {
            hash,
            body: Packed::of_value(&value),
        };
        let mut all = self.made.lock();
        all.retain(|(known, _)| *known != key);
        if all.len() == KEPT {
            all.remove(0);
        }
        all.push((key, document.clone()));
        Some(document)
    }

    /// The document in v2.
    pub fn whole(&self, table: &Arc<Table>, title: (&str, &str), protobuf: bool) -> Document {
        let mut whole = self.whole.lock();
        let known = whole
            .as_ref()
            .filter(|(known, _)| Arc::ptr_eq(known, table))
            .map(|(_, made)| made.clone());
        let made = known.unwrap_or_else(|| {
            let made = Whole::make(table, title, &self.definitions);
            *whole = Some((Arc::clone(table), made.clone()));
            made
        });
        if protobuf { made.protobuf } else { made.json }
    }

    /// What changes when a document does, found without making it. `definitions`: their hash.
    fn hash(definitions: &str, kinds: &[&Kind]) -> String {
        let mut text = definitions.to_owned();
        text.push_str(env!("CARGO_PKG_VERSION"));
        for kind in kinds {
            let parts = kind.subresources.iter().map(|part| part.name);
            // Writing to a String does not fail.
            let _ = writeln!(
                text,
                "{} {} {:?} {:?} {} {:?} {:?}",
                kind.kind,
                kind.plural,
                kind.scope,
                kind.selectable_fields,
                kind.list_kind(),
                parts.collect::<Vec<_>>(),
                kind.openapi.as_ref().map(Packed::hash),
            );
        }
        hash(text.as_bytes())
    }
}

impl Whole {
    fn make(table: &Table, title: (&str, &str), definitions: &Definitions) -> Self {
        let text = definitions.text();
        let known = document::by_name(&text);
        let mut schemas = Map::new();
        for kinds in by_version(table).into_values() {
            let mut made = document::make(&kinds, title, &known);
            if let Value::Object(found) = made["components"]["schemas"].take() {
                schemas.extend(found);
            }
        }
        let document = swagger::document(&schemas, title);
        let packed = |text: &[u8]| Document {
            hash: hash(text),
            body: Packed::pack(text),
        };
        Self {
            json: packed(document.to_string().as_bytes()),
            protobuf: packed(&super::swagger_proto::encode(&document)),
        }
    }
}

/// The kinds of each group and version.
fn by_version(table: &Table) -> BTreeMap<(&str, &str), Vec<&Kind>> {
    let mut all = BTreeMap::<_, Vec<&Kind>>::new();
    for kind in &table.kinds {
        all.entry((kind.group, kind.version))
            .or_default()
            .push(kind);
    }
    all
}

fn path(group: &str, version: &str) -> String {
    if group.is_empty() {
        format!("api/{version}")
    } else {
        format!("apis/{group}/{version}")
    }
}
