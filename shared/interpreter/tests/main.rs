//! The interpreter's tests, in one program.

mod aggregation;
mod conventions;
mod health;
mod jobs;
mod karmada_scripts;
mod member_vectors;
mod members_fields;
mod sandbox;
mod template_vectors;

fn yaml(text: &str) -> serde_json::Value {
    serde_saphyr::from_str(text).unwrap()
}
