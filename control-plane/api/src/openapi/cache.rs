//! The cache of compressed OpenAPI documents. When the registered kinds change, a v3 document is rebuilt only if its kinds did.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Map, json};

use super::{Definitions, Packed, document, hash, swagger};
use crate::kind::{Kind, Table};

/// The maximum number of cached v3 documents. The oldest is evicted first.
const MAX_CACHED_DOCUMENTS: usize = 128;

/// The lock that lets only one request at a time build a document.
pub(crate) type BuildLock = Arc<tokio::sync::Mutex<()>>;

/// The OpenAPI documents of a server. Building one can take long and blocks the thread.
pub(crate) struct Cache {
    /// Separate from the v3 lock, because v3 documents are much faster to build.
    pub v2_lock: BuildLock,
    pub v3_lock: BuildLock,
    definitions: Definitions,
    v3_documents: Mutex<Vec<(String, Document)>>,
    index: Mutex<Option<(Arc<Table>, Bytes)>>,
    v2_document: Mutex<Option<(Arc<Table>, V2Document)>>,
}

/// The OpenAPI v2 document in both encodings.
#[derive(Clone)]
struct V2Document {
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
    pub(crate) fn new(definitions: Definitions) -> Self {
        Self {
            v2_lock: BuildLock::default(),
            v3_lock: BuildLock::default(),
            definitions,
            v3_documents: Mutex::default(),
            index: Mutex::default(),
            v2_document: Mutex::default(),
        }
    }

    /// Returns the `/openapi/v3` index, which lists the URL of each document.
    pub(crate) fn index(&self, table: &Arc<Table>) -> Bytes {
        let mut index = self.index.lock();
        if let Some((known, body)) = index.as_ref()
            && Arc::ptr_eq(known, table)
        {
            return body.clone();
        }
        let mut paths = Map::new();
        let definitions = self.definitions.hash();
        for ((group, version), kinds) in kinds_by_version(table) {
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
    pub(crate) fn document(
        &self,
        table: &Table,
        group: &str,
        version: &str,
        title: (&str, &str),
    ) -> Option<Document> {
        let key = format!("{group}/{version}");
        let kinds = kinds_by_version(table).remove(&(group, version))?;
        let hash = Self::hash(&self.definitions.hash(), &kinds);
        let known = self
            .v3_documents
            .lock()
            .iter()
            .find(|(known, entry)| *known == key && entry.hash == hash)
            .map(|(_, entry)| entry.clone());
        if known.is_some() {
            return known;
        }
        let value = document::build(&kinds, title, &document::by_name(&self.definitions.text()));
        let document = Document {
            hash,
            body: Packed::of_value(&value),
        };
        let mut all = self.v3_documents.lock();
        all.retain(|(known, _)| *known != key);
        if all.len() == MAX_CACHED_DOCUMENTS {
            all.remove(0);
        }
        all.push((key, document.clone()));
        Some(document)
    }

    /// Returns the v2 document.
    pub(crate) fn v2_document(
        &self,
        table: &Arc<Table>,
        title: (&str, &str),
        protobuf: bool,
    ) -> Document {
        let mut v2_document = self.v2_document.lock();
        let known = v2_document
            .as_ref()
            .filter(|(known, _)| Arc::ptr_eq(known, table))
            .map(|(_, built)| built.clone());
        let built = known.unwrap_or_else(|| {
            let built = V2Document::build(table, title, &self.definitions);
            *v2_document = Some((Arc::clone(table), built.clone()));
            built
        });
        if protobuf { built.protobuf } else { built.json }
    }

    /// Returns a hash that changes whenever the document does, without building it. `definitions` is the hash of the definitions.
    fn hash(definitions: &str, kinds: &[&Kind]) -> String {
        let mut text = definitions.to_owned();
        text.push_str(env!("CARGO_PKG_VERSION"));
        for kind in kinds {
            let subresources = kind.subresources.iter().map(|subresource| subresource.name);
            // Writing to a String does not fail.
            let _ = writeln!(
                text,
                "{} {} {:?} {:?} {} {:?} {:?}",
                kind.kind,
                kind.plural,
                kind.scope,
                kind.selectable_fields,
                kind.list_kind(),
                subresources.collect::<Vec<_>>(),
                kind.openapi.as_ref().map(Packed::hash),
            );
        }
        hash(text.as_bytes())
    }
}

impl V2Document {
    fn build(table: &Table, title: (&str, &str), definitions: &Definitions) -> Self {
        let built = swagger::build(table, title, definitions);
        let with_hash = |body: Packed| Document {
            hash: body.hash(),
            body,
        };
        Self {
            json: with_hash(built.json),
            protobuf: with_hash(built.protobuf),
        }
    }
}

/// Groups the kinds by API group and version.
fn kinds_by_version(table: &Table) -> BTreeMap<(&str, &str), Vec<&Kind>> {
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
