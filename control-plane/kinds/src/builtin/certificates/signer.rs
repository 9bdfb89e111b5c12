//! Validates signer names, such as `example.com/signer-name`.

use evenkeel_shared::validate::names;
use serde_json::Value;

use crate::field_errors::{FieldErrors, FieldPath};

pub(crate) fn name(name: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_DOMAIN_LEN: usize = 253;
    const MAX_LEN: usize = MAX_DOMAIN_LEN + 1 + 253 + 63 + 1;
    if name.is_empty() {
        errors.required(at, "");
        return;
    }
    let [domain, path] = name.split('/').collect::<Vec<_>>()[..] else {
        let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        errors.invalid(at, name, why);
        return;
    };
    if domain.len() > MAX_DOMAIN_LEN {
        errors.too_long(at, MAX_DOMAIN_LEN);
    }
    labels(domain, names::dns_label, at, errors);
    if !domain.contains('.') {
        let why = "should be a domain with at least two segments separated by dots";
        errors.invalid(at, domain, why);
    }
    labels(path, names::subdomain, at, errors);
    if name.len() > MAX_LEN {
        errors.too_long(at, MAX_LEN);
    }
}

/// Reports the errors of the first invalid dot-separated label.
fn labels(part: &str, check: fn(&str) -> Vec<String>, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut labels = part.split('.').map(|label| (label, check(label)));
    if let Some((label, wrong)) = labels.find(|(_, wrong)| !wrong.is_empty()) {
        for why in wrong {
            let why = format!("validating label {}: {why}", Value::from(label));
            errors.invalid(at, part, &why);
        }
    }
}
