//! Validates signer names, such as `example.com/signer-name`.

use evenkeel_shared::validate::names;
use serde_json::Value;

use crate::field_errors::{Faults, Place};

pub fn name(name: &str, at: Place<'_>, faults: &mut Faults) {
    const LONGEST_DOMAIN: usize = 253;
    const LONGEST: usize = LONGEST_DOMAIN + 1 + 253 + 63 + 1;
    if name.is_empty() {
        faults.required(at, "");
        return;
    }
    let [domain, path] = name.split('/').collect::<Vec<_>>()[..] else {
        let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        faults.invalid(at, name, why);
        return;
    };
    if domain.len() > LONGEST_DOMAIN {
        faults.too_long(at, LONGEST_DOMAIN);
    }
    labels(domain, names::dns_label, at, faults);
    if !domain.contains('.') {
        let why = "should be a domain with at least two segments separated by dots";
        faults.invalid(at, domain, why);
    }
    labels(path, names::subdomain, at, faults);
    if name.len() > LONGEST {
        faults.too_long(at, LONGEST);
    }
}

/// Reports the errors of the first invalid dot-separated label.
fn labels(part: &str, check: fn(&str) -> Vec<String>, at: Place<'_>, faults: &mut Faults) {
    let mut labels = part.split('.').map(|label| (label, check(label)));
    if let Some((label, wrong)) = labels.find(|(_, wrong)| !wrong.is_empty()) {
        for why in wrong {
            let why = format!("validating label {}: {why}", Value::from(label));
            faults.invalid(at, part, &why);
        }
    }
}
