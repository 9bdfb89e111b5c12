//! The cache of compressed OpenAPI documents. When the registered kinds change, a v3 document is rebuilt only if its kinds did.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use super::{Definitions, Packed, document, hash, swagger};
use crate::kind::{Kind, Table};

/// The maximum number of cached v3 documents. The oldest is evicted first.
const KEPT: usize = 128;

/// The lock that lets only one request at a time build a document.
pub(crate) type Turn = Arc<tokio::sync::Mutex<()>>;

/// The OpenAPI documents of a server. Building one can take long and blocks the thread.
pub(crate) struct Cache {
    /// Separate from the v3 lock, because v3 documents are much faster to build.
    pub v2_turn: Turn,
    pub v3_turn: Turn,
    definitions: Definitions,
    made: Mutex<Vec<(String, Document)>>,
    index: Mutex<Option<(Arc<Table>, Bytes)>>,
    whole: Mutex<Option<(Arc<Table>, Whole)>>,
}

/// The OpenAPI v2 document in both encodings.
#[derive(Clone)]
struct Whole {
    json: Document,
    protobuf: Document,
}

/// A compressed document with its hash.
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

    /// Returns the `/openapi/v3` index, which lists the URL of each document.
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

    /// Returns the v3 document of a group version, or `None` if that is not served.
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

    /// Returns the v2 document.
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

    /// Returns a hash that changes whenever the document does, without building it. `definitions` is the hash of the definitions.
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

/// Groups the kinds by API group and version.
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
