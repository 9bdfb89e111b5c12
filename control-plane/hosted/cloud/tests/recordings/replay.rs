//! An HTTP server that replays recorded cloud API responses.

use std::{path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Returns the folder of a cloud's recordings. Only the moto recordings are in this repository.
fn folder(cloud: &str) -> PathBuf {
    if cloud == "moto" {
        return PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../tests/data/moto");
    }
    let data = std::env::var_os("EVENKEEL_TEST_DATA")
        .expect("EVENKEEL_TEST_DATA names no folder of other projects' test data");
    PathBuf::from(data).join("hosted").join(cloud)
}

/// Reads one recording, which is usually a request and its response.
pub fn recorded(cloud: &str, name: &str) -> Value {
    let path = folder(cloud).join(format!("{name}.json"));
    let text = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&text).unwrap()
}

/// Returns all recordings of a cloud, sorted by name.
pub fn files(cloud: &str) -> Vec<(String, Value)> {
    let entries = std::fs::read_dir(folder(cloud)).unwrap();
    let names = entries.map(|entry| entry.unwrap().path());
    let names = names.map(|path| path.file_stem().unwrap().to_string_lossy().into_owned());
    let mut files = names
        .map(|name| (name.clone(), recorded(cloud, &name)))
        .collect::<Vec<_>>();
    files.sort_by(|(a, _), (b, _)| a.cmp(b));
    files
}

/// Returns every JSON object in a file, at any depth.
pub fn objects(file: &Value) -> Vec<&Value> {
    let (mut pending, mut objects) = (vec![file], Vec::new());
    while let Some(value) = pending.pop() {
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(members) => {
                pending.extend(members.values());
                objects.push(value);
            }
            _ => {}
        }
    }
    objects
}

/// Asserts that each field `from` of the cloud's response equals the field `to` of the converted object, and returns the
/// number of compared fields. A field that the response lacks is skipped.
pub fn assert_fields_kept(
    raw: &Value,
    converted: &Value,
    members: &[(&str, &str)],
    file: &str,
) -> usize {
    let present = members.iter().filter(|(from, to)| {
        let Some(value) = raw.pointer(from) else {
            return false;
        };
        assert_eq!(converted.pointer(to), Some(value), "{file}: {from} is lost");
        true
    });
    present.count()
}

/// A canned HTTP response.
#[derive(Clone)]
pub struct Reply {
    status: u64,
    headers: Vec<(String, String)>,
    body: String,
}

impl Reply {
    pub fn json(status: u64, body: &Value) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: body.to_string(),
        }
    }

    pub fn xml(body: &str) -> Self {
        Self {
            status: 200,
            headers: Vec::new(),
            body: body.to_owned(),
        }
    }

    /// Restores the wire format of a recording: botocore puts the error code in the body, whereas EKS sends it in a header.
    pub fn of(recording: &Value) -> Self {
        let status = recording["status"].as_u64().unwrap();
        let mut body = recording["body"].clone();
        let mut headers = Vec::new();
        if let Some(code) = recording["headers"]["x-amzn-ErrorType"].as_str() {
            headers.push(("x-amzn-errortype".into(), code.into()));
        }
        if let Some(error) = body.as_object_mut().and_then(|body| body.remove("Error")) {
            headers.push((
                "x-amzn-errortype".into(),
                error["Code"].as_str().unwrap().into(),
            ));
            body["message"] = error["Message"].clone();
        }
        Self {
            headers,
            ..Self::json(status, &body)
        }
    }

    pub fn with_error_type(self, code: &str) -> Self {
        self.with("x-amzn-errortype", code)
    }

    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }
}

/// A request that the server received.
#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    pub head: String,
    pub body: String,
}

pub struct Server {
    pub url: String,
    log: Arc<Mutex<Vec<ReceivedRequest>>>,
}

impl Server {
    /// Starts a server that looks up replies by `METHOD target`. Other requests get a 404 without an error code.
    pub async fn start(replies: Vec<(String, Reply)>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let log = Arc::new(Mutex::new(Vec::new()));
        let server_log = log.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A client that disconnects early does not fail the test.
                let _ = serve_connection(stream, &replies, &server_log).await;
            }
        });
        Self { url, log }
    }

    /// Returns how often `METHOD target` was requested.
    pub fn count(&self, request_line: &str) -> usize {
        let start = format!("{request_line} HTTP/1.1");
        let log = self.log.lock();
        log.iter()
            .filter(|request| request.head.starts_with(&start))
            .count()
    }

    /// Returns the last request for `METHOD target`.
    pub fn last(&self, request_line: &str) -> ReceivedRequest {
        let start = format!("{request_line} HTTP/1.1");
        let log = self.log.lock();
        let found = log
            .iter()
            .rev()
            .find(|request| request.head.starts_with(&start));
        found
            .unwrap_or_else(|| panic!("{request_line} was not requested"))
            .clone()
    }
}

async fn serve_connection(
    mut stream: TcpStream,
    replies: &[(String, Reply)],
    log: &Mutex<Vec<ReceivedRequest>>,
) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length")
            .then(|| value.trim().parse::<usize>().unwrap())
    });
    let mut body = vec![0; length.unwrap_or_default()];
    stream.read_exact(&mut body).await?;
    let body = String::from_utf8_lossy(&body).into_owned();
    let request_line = head.split(" HTTP/1.1").next().unwrap_or_default();
    let found = replies.iter().find(|(name, _)| name == request_line);
    let reply = found.map_or(
        Reply {
            status: 404,
            headers: Vec::new(),
            body: "not here".into(),
        },
        |(_, reply)| reply.clone(),
    );
    log.lock().push(ReceivedRequest { head, body });
    let headers = reply
        .headers
        .iter()
        .map(|(name, value)| format!("{name}: {value}\r\n"));
    let response = format!(
        "HTTP/1.1 {} X\r\nconnection: close\r\ncontent-length: {}\r\n{}\r\n{}",
        reply.status,
        reply.body.len(),
        headers.collect::<String>(),
        reply.body
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}
