//! Checks for every kind that the attributes which are read from the store are those that the API server wrote.

use evenkeel_api::{attributes_of, object::encode};
use evenkeel_store::Attributes;
use proptest::prelude::*;
use serde::de::IgnoredAny;
use serde_json::json;

proptest! {
    /// The attributes read from the bytes equal those that the API server took from the object. Truncated bytes yield no
    /// attributes, unless everything needed precedes the cut.
    #[test]
    fn reading_agrees_with_the_server(text in "[a-z]{0,4}|\\PC{0,3}", on in any::<bool>(), n in any::<i64>(), cut in 0_usize..400) {
        let object = json!({
            "metadata": {"name": "a", "labels": {"l": text, "k": "v"}}, "type": text, "reason": text,
            "spec": {"unschedulable": on, "nodeName": text, "type": on},
            "status": {"phase": text, "succeeded": n, "replicas": n},
        });
        for kind in crate::kubernetes() {
            let body = encode::encode(&object, &kind);
            let read = attributes_of(std::slice::from_ref(&kind));
            let resource = kind.resource();
            prop_assert_eq!(&read(&resource, &body.json), &body.attributes, "{}", kind.kind);
            let end = cut.min(body.json.len() - 1);
            let broken = read(&resource, &body.json[..end]);
            let from_metadata = &body.json[body.version_at - 1..end.max(body.version_at)];
            let mut rest = serde_json::Deserializer::from_slice(from_metadata).into_iter::<IgnoredAny>();
            let is_whole = kind.selectable_fields.is_empty() && matches!(rest.next(), Some(Ok(_)));
            prop_assert_eq!(broken, if is_whole { body.attributes } else { Attributes::default() });
        }
    }
}
