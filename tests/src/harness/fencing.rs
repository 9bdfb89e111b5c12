//! Whose changes took effect, as etcd itself tells it: its log says who asked for what, on which conditions, and whether it was
//! done; its history says in which order. So that one who led and has not noticed can be held to change nothing.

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

/// Flags with which etcd logs every request. Skips the test where it cannot: the logger that etcd has since 3.5 leaves
/// lines out when there are many.
pub fn talkative() -> [&'static str; 2] {
    let version = Command::new("etcd").arg("--version").output();
    let version = version.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    if !version.is_ok_and(|version| version.contains("etcd Version: 3.4.")) {
        super::skip::unsupported("only etcd 3.4 logs every request");
    }
    ["--logger=capnslog", "--log-level=debug"]
}

/// Who controllers are in managedFields.
const CONTROLLERS: [&str; 2] = [CONTROL_PLANE_MANAGER, "kube-controller-manager"];
/// In front of what was asked for, in etcd's log.
const CONTENT: &str = "request content = ";
const PREFIX: &str = "/evenkeel/";
const LEADER: &str = "/evenkeel/leader";
const MARK: &str = "/evenkeel/mark";
const STATE: &str = "/evenkeel/state/";
const COMES: Duration = Duration::from_secs(30);

/// Writes down what changes in etcd from now on.
pub struct Record {
    watch: Process,
    folder: Folder,
    /// Who leads at the begin: the revision at which it began to.
    term: u64,
}

/// What was found in a record.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// How often another one began to lead.
    pub terms: usize,
    /// Changes that those who led made, on the condition that they did.
    pub led: usize,
    /// Changes that took effect after their maker's term. There may be none.
    pub late: Vec<String>,
    /// What controllers changed without that condition. There may be none.
    pub free: Vec<String>,
}

/// A change in etcd's history.
struct Change {
    revision: u64,
    key: String,
    /// The revision of the change before it; 0: there was nothing.
    before: u64,
    old: Value,
    new: Value,
}

/// A write in etcd's log that was conditional on a term, and was made.
struct Led {
    key: String,
    before: u64,
    term: u64,
}

impl Record {
    pub fn start(etcd: &Etcd) -> Self {
        let folder = Folder::new();
        let leader = etcd.ctl(&["get", LEADER, "-w", "json"]);
        let leader = leader.unwrap_or_else(|why| panic!("who leads: {why}"));
        let leader: Value = serde_json::from_str(&leader).unwrap_or_default();
        let number = |at: &str| leader.pointer(at).and_then(Value::as_u64);
        let next = number("/header/revision").unwrap_or_default() + 1;
        let from = format!("--rev={next}");
        let follow = [
            "watch",
            "--prefix",
            "--prev-kv",
            "-w",
            "json",
            &from,
            PREFIX,
        ];
        let mut command: Command = etcd.command(&follow);
        let watch = Process::start("etcdctl", &mut command, &folder.path().join("history"));
        Self {
            watch: watch.unwrap_or_else(|error| panic!("etcdctl: {error}")),
            folder,
            term: number("/kvs/0/create_revision").unwrap_or_default(),
        }
    }

    /// Ends it, and looks at it.
    pub async fn end(self, etcd: &Etcd) -> Findings {
        let mark = self.folder.path().display().to_string();
        let put = etcd.ctl(&["put", MARK, &mark]);
        put.unwrap_or_else(|why| panic!("the last change: {why}"));
        let last = BASE64_STANDARD.encode(mark);
        eventually("the record is whole", COMES, async || {
            let is_whole = self.watch.log().contains(&last);
            is_whole.then_some(()).ok_or("changes are missing")
        })
        .await;
        let history = self.watch.log();
        let logs = etcd.members.iter().map(Member::log);
        judge(self.term, &history, &logs.collect::<String>())
    }
}

fn judge(mut term: u64, history: &str, log: &str) -> Findings {
    let mut findings = Findings::default();
    let mut made = HashMap::new();
    for (request, content) in log.lines().filter_map(|line| line.split_once(CONTENT)) {
        for led in led(request, content) {
            made.insert((led.key, led.before), led.term);
        }
        if request.contains("KV/Put,") && content.contains(STATE) {
            findings.free.push(content.to_owned());
        }
    }
    for change in history.lines().flat_map(changes) {
        if change.key == LEADER {
            if !change.new.is_null() {
                findings.terms += 1;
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
        match made.get(&(key.clone(), *before)) {
            Some(of) if *of == term => findings.led += 1,
            Some(of) => {
                let late = format!("{key} at {revision}: made in term {of}, and it was {term}");
                findings.late.push(late);
            }
            None if is_of_controllers(&change) => {
                findings.free.push(format!("{key} at {revision}"));
            }
            None => {}
        }
    }
    findings
}

/// The writes of a transaction that was conditional on a term, if they were made: etcd counts the operations that it did, and a
/// refusal looks at one key more than there are writes.
fn led(request: &str, content: &str) -> Vec<Led> {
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
            .map(|(key, before)| Led { key, before, term })
            .collect(),
        _ => Vec::new(),
    }
}

/// What one line of `etcdctl watch` tells.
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

/// Whether a controller's hand was last at an object at another time than before.
fn is_of_controllers(change: &Change) -> bool {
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

    fn asked(term: u64, key: &str, before: u64, done: u64) -> String {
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
    fn who_changed_what_in_whose_term_is_found_out() {
        const A: &str = "/evenkeel/objects/core/events/n/a";
        let log = [
            asked(5, A, 0, 1),
            // Refused, for it looked at two keys.
            asked(5, A, 11, 2),
            asked(5, A, 12, 1),
            "something else".to_owned(),
        ];
        let history = [
            changed(A, 11, 0, Some("1")),
            changed(LEADER, 12, 5, None),
            changed(A, 13, 11, None),
            changed(A, 14, 12, Some("2")),
            changed(A, 15, 14, Some("3")),
        ];
        let findings = judge(5, &history.join("\n"), &log.join("\n"));
        assert_eq!(
            findings,
            Findings {
                terms: 1,
                led: 1,
                late: vec![format!("{A} at 14: made in term 5, and it was 12")],
                free: vec![format!("{A} at 15")],
            }
        );
    }
}
