//! ServiceAccount.

use evenkeel_api::kind::Strategy;
use serde_json::Value;

use crate::builtin::warnings;

pub(crate) struct ServiceAccount;

impl Strategy for ServiceAccount {
    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        warnings::service_account(new, old)
    }
}
