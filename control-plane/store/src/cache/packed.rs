//! Holds an object as its difference from one of the same name in another namespace. The Works that take one manifest to a
//! thousand clusters are such objects, so the manifest is held once.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use memchr::memmem;

use crate::{
    Attributes, Handle, Key, Object, Resource, Revision,
    delta::{self, BASES_PER_NAME, MIN_BYTES, put_number, take_number},
    handle::Form,
};

/// Objects with more labels and fields stay whole, because each costs a search of the JSON under the cache's lock.
const MAX_ATTRIBUTES: usize = 32;

/// Returns whether an object is worth packing, and can have namesakes.
pub(super) fn is_packable(object: &Object) -> bool {
    let Attributes { labels, fields } = &*object.attributes;
    object.json.len() >= MIN_BYTES
        && labels.len() + fields.len() <= MAX_ATTRIBUTES
        && object.key.namespace().is_some()
}

/// An object as a delta. It keeps its base alive, also after the base has been replaced or deleted.
pub(crate) struct Packed {
    pub key: Key,
    pub revision: Revision,
    pub created: Revision,
    pub json_len: usize,
    base: Arc<Object>,
    /// The offset of the revision, the labels and the fields as ranges of the JSON, and then the delta of the JSON.
    bytes: Box<[u8]>,
}

impl Packed {
    /// Returns `None` if the delta is too large, or if the JSON does not contain the text of an attribute.
    fn pack(object: &Object, path: &Arc<str>, base: Arc<Object>) -> Option<Self> {
        let delta = delta::encode_if_small(&base.json, &object.json)?;
        let mut bytes = Vec::with_capacity(delta.len() + 32);
        put_number(&mut bytes, object.version_at);
        for pairs in [&object.attributes.labels, &object.attributes.fields] {
            put_number(&mut bytes, pairs.len());
            for text in pairs.iter().flat_map(|(key, value)| [key, value]) {
                put_number(&mut bytes, memmem::find(&object.json, text.as_bytes())?);
                put_number(&mut bytes, text.len());
            }
        }
        bytes.extend(delta);
        Some(Self {
            key: Key {
                resource: base.key.resource.clone(),
                path: Arc::clone(path),
            },
            revision: object.revision,
            created: object.created,
            json_len: object.json.len(),
            base,
            bytes: bytes.as_slice().into(),
        })
    }

    pub(crate) fn unpack(&self) -> Object {
        let mut bytes = &*self.bytes;
        let version_at = take_number(&mut bytes);
        let ranges = [(); 2].map(|()| {
            let count = take_number(&mut bytes);
            let pair = |_| [(); 2].map(|()| (take_number(&mut bytes), take_number(&mut bytes)));
            (0..count).map(pair).collect::<Vec<_>>()
        });
        let mut json = Vec::with_capacity(self.json_len);
        delta::decode(&self.base.json, bytes, &mut json);
        let text = |(at, length): (usize, usize)| -> Box<str> {
            String::from_utf8_lossy(&json[at..at + length]).into()
        };
        let [labels, fields] = ranges.map(|pairs| {
            let pairs = pairs.into_iter();
            pairs.map(|[key, value]| (text(key), text(value))).collect()
        });
        Object {
            key: self.key.clone(),
            json: json.into(),
            revision: self.revision,
            created: self.created,
            attributes: Arc::new(Attributes { labels, fields }),
            version_at,
        }
    }
}

/// The objects that others of their name can be packed against, the latest first.
#[derive(Default)]
pub(super) struct Bases {
    by_name: HashMap<(Resource, Box<str>), Vec<Weak<Object>>>,
    /// The number of names at which those without a base are next removed.
    sweep_at: usize,
}

impl Bases {
    /// Returns the form in which to hold an object. `path` equals the object's, and is the copy that the cache already has.
    pub(super) fn pack(&mut self, object: Arc<Object>, path: &Arc<str>) -> Handle {
        let key = &object.key;
        if !is_packable(&object) {
            return object.into();
        }
        if self.by_name.len() >= self.sweep_at {
            self.by_name
                .retain(|_, bases| bases.iter().any(|base| base.strong_count() > 0));
            self.sweep_at = 2 * self.by_name.len() + 1024;
        }
        let name = (key.resource.clone(), key.name().into());
        let bases = self.by_name.entry(name).or_default();
        // An object that has no namesake gains nothing from its own earlier state.
        bases.retain(|base| base.upgrade().is_some_and(|base| base.key != *key));
        let packed = bases
            .iter()
            .find_map(|base| Packed::pack(&object, path, base.upgrade()?));
        if let Some(packed) = packed {
            return Handle(Form::Packed(Arc::new(packed)));
        }
        bases.truncate(BASES_PER_NAME - 1);
        bases.insert(0, Arc::downgrade(&object));
        object.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Body;

    fn work(cluster: usize, image: &str) -> Arc<Object> {
        let manifest = format!(r#""{image}","#).repeat(300);
        let json = format!(
            r#"{{"metadata":{{"labels":{{"id":"é-{cluster}"}},"name":"web","namespace":"es-{cluster}"}},"spec":[{manifest}0]}}"#
        );
        let body = Body {
            json: json.into_bytes(),
            version_at: r#"{"metadata":{"#.len(),
            attributes: Attributes {
                labels: [("id".into(), format!("é-{cluster}").into())].into(),
                fields: [("spec".into(), "".into())].into(),
            },
        };
        let namespace = format!("es-{cluster}");
        let key = Key::new(Resource::new("", "works"), Some(&namespace), "web");
        let revision = Revision(cluster as u64 + 2);
        Arc::new(Object::assemble(key, body, revision, Revision(1)))
    }

    #[test]
    fn each_manifest_is_held_once_and_every_object_is_read_unchanged() {
        let mut bases = Bases::default();
        let object = |cluster: usize| work(cluster, ["nginx:1", "httpd:2"][cluster % 2]);
        let handles: Vec<_> = (0..1000)
            .map(object)
            .map(|object| bases.pack(Arc::clone(&object), &object.key.path))
            .collect();
        let mut whole = 0;
        for (cluster, handle) in handles.iter().enumerate() {
            let (read, written) = (handle.object(), object(cluster));
            assert_eq!(read.json, written.json);
            assert_eq!(read.body(), written.body());
            assert_eq!(read.attributes, written.attributes);
            assert_eq!((&read.key, read.revision), (&written.key, written.revision));
            assert!(handle.is_same_state(&written.into()));
            match &handle.0 {
                Form::Whole(_) => whole += 1,
                Form::Packed(packed) => assert!(packed.bytes.len() < 100),
            }
        }
        assert_eq!(whole, 2);
    }

    #[test]
    fn an_object_with_a_much_larger_namesake_or_many_labels_stays_whole() {
        let is_whole = |base: Arc<Object>, object: Arc<Object>| {
            let (mut bases, path) = (Bases::default(), Arc::clone(&object.key.path));
            let _base = bases.pack(base, &path);
            matches!(bases.pack(object, &path).0, Form::Whole(_))
        };
        let mut large = Object::clone(&work(0, "nginx:1"));
        large.json = large.json.repeat(2).into();
        let mut labelled = Object::clone(&work(1, "nginx:1"));
        Arc::make_mut(&mut labelled.attributes).labels = vec![("id".into(), "".into()); 100].into();
        assert!(!is_whole(work(0, "nginx:1"), work(1, "nginx:1")));
        assert!(is_whole(Arc::new(large), work(1, "nginx:1")));
        assert!(is_whole(work(0, "nginx:1"), Arc::new(labelled)));
    }

    #[test]
    fn the_names_of_deleted_objects_are_forgotten() {
        let mut bases = Bases::default();
        for number in 0..5000 {
            let mut object = Object::clone(&work(0, "nginx:1"));
            object.key.path = format!("es/web-{number}").into();
            let path = Arc::clone(&object.key.path);
            bases.pack(Arc::new(object), &path);
        }
        assert!(bases.by_name.len() <= 1024);
    }
}
