//! Verifies leader fencing from etcd's own records: a deposed leader's writes must not take effect. etcd's request log shows
//! each transaction's conditions and whether it succeeded, and its watch history shows the order of the changes.

use std::{collections::HashMap, process::Command, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_shared::well_known::CONTROL_PLANE_MANAGER;
use serde_json::Value;

use super::{
    Folder,
    etcd::{Etcd, Member},
    eventually,
    process::Process,
};

/// Returns the flags that make etcd log every request. Etcd must be version 3.4, because the logger of 3.5
/// and later drops lines under load.
pub fn request_log_flags() -> [&'static str; 2] {
    let version = Command::new("etcd").arg("--version").output();
    let version = version.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    assert!(
        version.is_ok_and(|version| version.contains("etcd Version: 3.4.")),
        "only etcd 3.4 logs every request"
    );
    ["--logger=capnslog", "--log-level=debug"]
}

/// The field managers that controllers use in managedFields.
const CONTROLLERS: [&str; 2] = [CONTROL_PLANE_MANAGER, "kube-controller-manager"];
/// The text that precedes a request's content in etcd's log.
const CONTENT: &str = "request content = ";
const PREFIX: &str = "/evenkeel/";
const LEADER: &str = "/evenkeel/leader";
const MARK: &str = "/evenkeel/mark";
const STATE: &str = "/evenkeel/state/";
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Records all changes in etcd from its start.
pub struct FencingRecorder {
    watch: Process,
    folder: Folder,
    /// The leader's term at the start: the revision at which the leader key was created.
    term: u64,
}

/// The result of a fencing check.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FencingReport {
    /// The number of leader changes.
    pub terms: usize,
    /// The number of fenced writes that took effect within their leader's term.
    pub fenced: usize,
    /// Writes that took effect after their leader's term had ended. Must be empty.
    pub stale: Vec<String>,
    /// Controller writes that were not conditional on a term. Must be empty.
    pub unfenced: Vec<String>,
}

/// A change in etcd's history.
struct Change {
    revision: u64,
    key: String,
    /// The key's previous mod revision, or 0 if it did not exist.
    before: u64,
    old: Value,
    new: Value,
}

/// A successful write in etcd's log that was conditional on a term.
struct FencedWrite {
    key: String,
    before: u64,
    term: u64,
}

impl FencingRecorder {
    pub fn start(etcd: &Etcd) -> Self {
        let folder = Folder::new();
        let leader = etcd.ctl(&["get", LEADER, "-w", "json"]);
        let leader = leader.unwrap_or_else(|why| panic!("failed to get the leader key: {why}"));
        let leader: Value = serde_json::from_str(&leader).unwrap_or_default();
        let number = |at: &str| leader.pointer(at).and_then(Value::as_u64);
        let next = number("/header/revision").unwrap_or_default() + 1;
        let from = format!("--rev={next}");
        let watch_args = [
            "watch",
            "--prefix",
            "--prev-kv",
            "-w",
            "json",
            &from,
            PREFIX,
        ];
        let mut command: Command = etcd.command(&watch_args);
        let watch = Process::start("etcdctl", &mut command, &folder.path().join("history"));
        Self {
            watch: watch.unwrap_or_else(|error| panic!("etcdctl: {error}")),
            folder,
            term: number("/kvs/0/create_revision").unwrap_or_default(),
        }
    }

    /// Stops recording, and checks the recorded changes.
    pub async fn end(self, etcd: &Etcd) -> FencingReport {
        let mark = self.folder.path().display().to_string();
        let put = etcd.ctl(&["put", MARK, &mark]);
        put.unwrap_or_else(|why| panic!("failed to write the end marker: {why}"));
        let last = BASE64_STANDARD.encode(mark);
        eventually(
            "the watch has received the end marker",
            WATCH_TIMEOUT,
            async || {
                let is_complete = self.watch.log().contains(&last);
                is_complete.then_some(()).ok_or("changes are missing")
            },
        )
        .await;
        let history = self.watch.log();
        let logs = etcd.members.iter().map(Member::log);
        check_fencing(self.term, &history, &logs.collect::<String>())
    }
}

fn check_fencing(mut term: u64, history: &str, log: &str) -> FencingReport {
    let mut report = FencingReport::default();
    let mut write_terms = HashMap::new();
    for (request, content) in log.lines().filter_map(|line| line.split_once(CONTENT)) {
        for led in fenced(request, content) {
            write_terms.insert((led.key, led.before), led.term);
        }
        if request.contains("KV/Put,") && content.contains(STATE) {
            report.unfenced.push(content.to_owned());
        }
    }
    for change in history.lines().flat_map(changes) {
        if change.key == LEADER {
            if !change.new.is_null() {
                report.terms += 1;
                term = change.revision;
            }
            continue;
        }
        let Change {
            key,
            revision,
            before,
            ..
        } = &change;
        match write_terms.get(&(key.clone(), *before)) {
            Some(of) if *of == term => report.fenced += 1,
            Some(of) => {
                let stale = format!(
                    "{key} at {revision}: written in term {of}, but the current term was {term}"
                );
                report.stale.push(stale);
            }
            None if is_controller_write(&change) => {
                report.unfenced.push(format!("{key} at {revision}"));
            }
            None => {}
        }
    }
    report
}

/// Returns the writes of a logged transaction if it was conditional on a term and succeeded. etcd logs the number of executed
/// operations, and the failure branch reads one more key than the success branch writes.
fn fenced(request: &str, content: &str) -> Vec<FencedWrite> {
    let Some((conditions, rest)) = content.split_once("success:<") else {
        return Vec::new();
    };
    let mut term = None;
    let mut writes = Vec::new();
    for condition in conditions.split("target:").skip(1) {
        let Some((key, revision)) = condition
            .split_once("key:\"")
            .and_then(|(_, rest)| rest.split_once('"'))
        else {
            continue;
        };
        let digits = revision.chars().filter(char::is_ascii_digit);
        let revision = digits.collect::<String>().parse().unwrap_or_default();
        if key == LEADER {
            term = Some(revision).filter(|term| *term > 0);
        } else {
            writes.push((key.to_owned(), revision));
        }
    }
    let operations = rest.split("failure:<").next().unwrap_or_default();
    let operations = operations.matches("request_").count();
    let done = request.contains(&format!("request count = {operations},"));
    match term {
        Some(term) if done => writes
            .into_iter()
            .map(|(key, before)| FencedWrite { key, before, term })
            .collect(),
        _ => Vec::new(),
    }
}

/// Parses one line of `etcdctl watch` output.
fn changes(line: &str) -> Vec<Change> {
    let response: Value = serde_json::from_str(line).unwrap_or_default();
    let text = |value: &Value| {
        let bytes = BASE64_STANDARD.decode(value.as_str().unwrap_or_default());
        bytes.unwrap_or_default()
    };
    let object = |kv: &Value| match &kv["value"] {
        Value::Null => Value::Null,
        value => serde_json::from_slice(&text(value)).unwrap_or(Value::Bool(true)),
    };
    let events = response["Events"].as_array().into_iter().flatten();
    events
        .map(|event| Change {
            revision: event["kv"]["mod_revision"].as_u64().unwrap_or_default(),
            key: String::from_utf8_lossy(&text(&event["kv"]["key"])).into_owned(),
            before: event["prev_kv"]["mod_revision"]
                .as_u64()
                .unwrap_or_default(),
            old: object(&event["prev_kv"]),
            new: object(&event["kv"]),
        })
        .collect()
}

/// Returns whether a controller made this change, judging by the latest time of the controllers' managedFields entries.
fn is_controller_write(change: &Change) -> bool {
    let last = |object: &Value| {
        let entries = object["metadata"]["managedFields"].as_array().cloned();
        let entries = entries.into_iter().flatten();
        entries
            .filter(|entry| CONTROLLERS.iter().any(|name| entry["manager"] == **name))
            .filter_map(|entry| entry["time"].as_str().map(str::to_owned))
            .max()
    };
    let new = last(&change.new);
    new.is_some() && new != last(&change.old)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn logged_txn(term: u64, key: &str, before: u64, done: u64) -> String {
        format!(
            "response type = /etcdserverpb.KV/Txn, request count = {done}, request size = 9, {CONTENT}compare:<target:MOD key:\"{key}\" mod_revision:{before}  target:CREATE key:\"{LEADER}\" \
             create_revision:{term} > success:<request_put:<key:\"{key}\" value_size:9 >> \
             failure:<request_range:<key:\"{key}\" keys_only:true >  request_range:<key:\"{LEADER}\" > >"
        )
    }

    fn changed(key: &str, revision: u64, before: u64, time: Option<&str>) -> String {
        let manager = time.map(|time| json!({"manager": CONTROL_PLANE_MANAGER, "time": time}));
        let value = json!({"metadata": {"managedFields": [manager]}}).to_string();
        let key = BASE64_STANDARD.encode(key);
        let kv =
            json!({"key": key, "mod_revision": revision, "value": BASE64_STANDARD.encode(value)});
        json!({"Events": [{"kv": kv, "prev_kv": {"mod_revision": before}}]}).to_string()
    }

    #[test]
    fn stale_and_unfenced_writes_are_detected() {
        const A: &str = "/evenkeel/objects/core/events/n/a";
        let log = [
            logged_txn(5, A, 0, 1),
            // This transaction failed: its two operations are the reads of the failure branch.
            logged_txn(5, A, 11, 2),
            logged_txn(5, A, 12, 1),
            "something else".to_owned(),
        ];
        let history = [
            changed(A, 11, 0, Some("1")),
            changed(LEADER, 12, 5, None),
            changed(A, 13, 11, None),
            changed(A, 14, 12, Some("2")),
            changed(A, 15, 14, Some("3")),
        ];
        let report = check_fencing(5, &history.join("\n"), &log.join("\n"));
        assert_eq!(
            report,
            FencingReport {
                terms: 1,
                fenced: 1,
                stale: vec![format!(
                    "{A} at 14: written in term 5, but the current term was 12"
                )],
                unfenced: vec![format!("{A} at 15")],
            }
        );
    }
}
