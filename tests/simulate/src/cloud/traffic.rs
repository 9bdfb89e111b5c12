//! Records requests and responses in the directory `EVENKEEL_CLOUD_TRAFFIC`, for validation against the providers' API models.

use std::{fs::File, io::Write as _, path::Path, sync::LazyLock};

use parking_lot::Mutex;
use serde_json::json;

use super::call::{CloudRequest, CloudResponse};

static FILE: LazyLock<Option<Mutex<File>>> = LazyLock::new(|| {
    let path = Path::new(&std::env::var_os("EVENKEEL_CLOUD_TRAFFIC")?)
        .join(format!("{}.jsonl", uuid::Uuid::new_v4()));
    Some(Mutex::new(File::create(&path).unwrap_or_else(|error| {
        panic!("{}: {error}", path.display())
    })))
});

/// Appends one exchange as a line of JSON, if recording is on.
pub(super) fn record(request: &CloudRequest, response: &CloudResponse) {
    if let Some(file) = &*FILE {
        let line = json!({
            "method": request.method.as_str(), "target": request.target, "request": String::from_utf8_lossy(&request.body),
            "status": response.status, "response": response.body,
        });
        file.lock()
            .write_all(format!("{line}\n").as_bytes())
            .expect("the traffic is recorded");
    }
}
