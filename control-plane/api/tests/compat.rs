//! The items of 0.1.0 that moved to evenkeel-shared are still at their old paths. cargo-semver-checks cannot verify that.
#![allow(deprecated, reason = "the test is about the deprecated paths")]

use evenkeel_api::{
    object::{
        bounds::{MAX_DEPTH, MAX_WEIGHT, VALUE_WEIGHT},
        parse::{Path, RESERVED, Untrusted, untrusted},
    },
    show::jsonpath::{JsonPath, PathError},
};
use serde_json::json;

#[test]
fn items_that_moved_to_the_shared_crate_keep_their_paths() {
    assert_eq!((MAX_DEPTH, MAX_WEIGHT, VALUE_WEIGHT), (110, 16 << 20, 32));
    assert!(untrusted(json!({RESERVED: "1"}).to_string()).is_err());
    let Untrusted(value) = serde_json::from_str("[1]").unwrap();
    assert_eq!(value, json!([1]));
    let fields: Path = &["spec", "replicas"];
    let parsed: Result<JsonPath, PathError> = JsonPath::parse(&format!(".{}", fields.join(".")));
    assert!(parsed.is_ok());
}
