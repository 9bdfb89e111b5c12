//! Durability: repeated `kill -9` of the control plane under write load, a graceful shutdown, and a full disk.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_tests::{
    harness::{ControlPlane, Timings, disk::Disk, eventually},
    wire::Endpoint,
};
use http::Method;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WRITERS: usize = 8;

/// Returns the number of kills: `EVENKEEL_CRASH_ROUNDS`, or 20.
fn rounds() -> u32 {
    std::env::var("EVENKEEL_CRASH_ROUNDS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(20)
}

fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"]
        .as_str()
        .and_then(|text| text.parse().ok())
        .unwrap_or(0)
}

/// The acknowledged writes: a map from object name to (value, resourceVersion).
type Acknowledged = Arc<Mutex<BTreeMap<String, (u64, u64)>>>;

/// Creates and updates ConfigMaps in a loop until the connection breaks.
async fn write(endpoint: Endpoint, name: String, acknowledged: Acknowledged) {
    let Ok(mut connection) = endpoint.connect().await else {
        return;
    };
    for number in 0_u64.. {
        // Each object is written eight times, so the load mixes creates and updates.
        let name = format!("{name}-{}", number / 8);
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"number": number.to_string()}});
        let response = if number % 8 == 0 {
            connection.post(CONFIG_MAPS, &body).await
        } else {
            connection
                .put(&format!("{CONFIG_MAPS}/{name}"), &body)
                .await
        };
        let Ok(response) = response else { return };
        assert!(response.code.is_success(), "{name}: {}", response.text());
        let Ok(object) = response.json() else { return };
        acknowledged
            .lock()
            .insert(name, (number, revision(&object)));
    }
}

/// The cache of a client that lists once and then resumes its watch after every restart.
#[derive(Default)]
struct Informer {
    objects: BTreeMap<String, u64>,
    resume_version: Option<u64>,
    lists: usize,
    violation: Option<String>,
}

impl Informer {
    fn apply_event(&mut self, event: &Value) {
        let version = revision(&event["object"]);
        let name = event["object"]["metadata"]["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        match event["type"].as_str() {
            Some("ERROR") => self.resume_version = None,
            Some("BOOKMARK") => self.resume_version = self.resume_version.max(Some(version)),
            Some(type_) => {
                if self.resume_version.is_some_and(|at| version <= at) {
                    self.violation = Some(format!(
                        "{type_} of {name} at {version} behind {:?}",
                        self.resume_version
                    ));
                }
                self.resume_version = Some(version);
                if type_ == "DELETED" {
                    self.objects.remove(&name);
                } else {
                    self.objects.insert(name, version);
                }
            }
            None => self.violation = Some(format!("not an event: {event}")),
        }
    }
}

async fn run_informer(endpoint: Endpoint, informer: Arc<Mutex<Informer>>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let session = list_and_watch(&endpoint, &informer);
        tokio::select! {
            () = stop.cancelled() => {}
            // The connection broke. The next one resumes from the last resourceVersion.
            _ = session => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

async fn list_and_watch(
    endpoint: &Endpoint,
    informer: &Mutex<Informer>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let mut connection = endpoint.connect().await?;
    let at = informer.lock().resume_version;
    let at = if let Some(at) = at {
        at
    } else {
        let list = connection.get(CONFIG_MAPS).await?.json()?;
        let mut informer = informer.lock();
        let items = list["items"].as_array().into_iter().flatten();
        informer.objects = items
            .map(|item| {
                (
                    item["metadata"]["name"]
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                    revision(item),
                )
            })
            .collect();
        informer.resume_version = Some(revision(&list));
        informer.lists += 1;
        revision(&list)
    };
    let path = format!("{CONFIG_MAPS}?watch=true&allowWatchBookmarks=true&resourceVersion={at}");
    let response = connection
        .open(Method::GET, &path, "", Bytes::new())
        .await?;
    if response.status() == http::StatusCode::GONE {
        informer.lock().resume_version = None;
        return Ok(());
    }
    let mut body = response.into_body();
    let mut pending = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        pending.extend_from_slice(&data);
        while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
            let line = pending.drain(..=end).collect::<Vec<_>>();
            informer.lock().apply_event(&serde_json::from_slice(&line)?);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_acknowledged_survives_every_kill() {
    let mut control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let endpoint = control_plane.admin_endpoint();
    let acknowledged = Acknowledged::default();
    let informer = Arc::new(Mutex::new(Informer::default()));
    let stop = CancellationToken::new();
    let informer_task = tokio::spawn(run_informer(
        endpoint.clone(),
        informer.clone(),
        stop.clone(),
    ));
    let mut highest = 0;
    for round in 0..rounds() {
        let before = acknowledged.lock().len();
        let writers = (0..WRITERS)
            .map(|writer| {
                tokio::spawn(write(
                    endpoint.clone(),
                    format!("r{round}-w{writer}"),
                    acknowledged.clone(),
                ))
            })
            .collect::<Vec<_>>();
        // Kill the server at a random point of a commit, once the load is running.
        eventually(
            "writes are acknowledged",
            Duration::from_secs(20),
            async || {
                let count = acknowledged.lock().len() - before;
                if count >= WRITERS * 2 {
                    Ok(())
                } else {
                    Err(format!("{count} so far"))
                }
            },
        )
        .await;
        let moment = Instant::now() + Duration::from_micros(rand::random_range(0..200_000));
        tokio::time::sleep_until(moment).await;
        control_plane.kill();
        for writer in writers {
            writer.await.unwrap();
        }
        control_plane.restart().await;

        let list = control_plane.object(CONFIG_MAPS).await.unwrap();
        let stored = list["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|item| {
                (
                    item["metadata"]["name"].as_str().unwrap().to_owned(),
                    item.clone(),
                )
            })
            .collect::<BTreeMap<_, _>>();
        for (name, (number, version)) in acknowledged.lock().iter() {
            let object = stored
                .get(name)
                .unwrap_or_else(|| panic!("round {round}: {name} is lost"));
            let found = object["data"]["number"]
                .as_str()
                .unwrap()
                .parse::<u64>()
                .unwrap();
            // The write that was in flight may have been committed too.
            assert!(
                (*number..=number + 1).contains(&found),
                "round {round}: {name} is {found}, acknowledged was {number}"
            );
            assert!(
                revision(object) >= *version,
                "round {round}: {name} went back from {version}: {object}"
            );
        }
        let now = revision(&list);
        let seen = acknowledged
            .lock()
            .values()
            .map(|(_, version)| *version)
            .max()
            .unwrap_or(0)
            .max(highest);
        assert!(
            now >= seen,
            "round {round}: the revision went back from {seen} to {now}"
        );
        highest = now;

        let expected = stored
            .iter()
            .map(|(name, object)| (name.clone(), revision(object)))
            .collect::<BTreeMap<_, _>>();
        eventually(
            "the watch has caught up",
            Duration::from_secs(20),
            async || {
                let informer = informer.lock();
                if let Some(violation) = &informer.violation {
                    panic!("round {round}: {violation}");
                }
                // The server's controllers may have written newer versions in the meantime.
                let missing = expected.iter().find(|(name, version)| {
                    informer
                        .objects
                        .get(*name)
                        .is_none_or(|seen| seen < version)
                });
                missing.map_or(Ok(()), |missing| Err(format!("{missing:?} is missing")))
            },
        )
        .await;
    }
    stop.cancel();
    informer_task.await.unwrap();
    assert_eq!(informer.lock().lists, 1, "a watch could not resume");
    let log = control_plane.process().log();
    assert!(!log.contains("panicked"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_graceful_shutdown_is_quick_and_loses_nothing() {
    let mut control_plane = ControlPlane::start().await;
    let endpoint = control_plane.admin_endpoint();
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "last"}});
    let response = endpoint
        .once(Method::POST, CONFIG_MAPS, Some(&body))
        .await
        .unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    // An open watch must not delay the shutdown.
    let mut watching = endpoint.connect().await.unwrap();
    let watch = watching
        .open(
            Method::GET,
            &format!("{CONFIG_MAPS}?watch=true"),
            "",
            Bytes::new(),
        )
        .await
        .unwrap();
    let status = control_plane
        .process()
        .terminate(Duration::from_secs(15))
        .await;
    assert!(status.success(), "{status}");
    drop(watch);
    control_plane.restart().await;
    control_plane
        .object(&format!("{CONFIG_MAPS}/last"))
        .await
        .unwrap();
}

/// A commit that fails on a full disk must not block later writes until the process is restarted.
#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_once_a_full_disk_has_free_space() {
    let mut control_plane = ControlPlane::start().await;
    control_plane
        .process()
        .terminate(Duration::from_secs(15))
        .await;
    let disk = Disk::mount_over(&control_plane.data_dir());
    control_plane.restart().await;
    let endpoint = control_plane.admin_endpoint();
    let write = async |name: &str| {
        let text = "x".repeat(500_000);
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": text}});
        let response = endpoint.once(Method::POST, CONFIG_MAPS, Some(&body)).await;
        let response = response.map_err(|error| error.to_string())?;
        let code = response.code;
        code.is_success()
            .then_some(())
            .ok_or_else(|| response.text())
    };
    let mut acknowledged = Vec::new();
    for round in 0..2 {
        disk.fill();
        let mut rejection = None;
        for number in 0..100 {
            let name = format!("r{round}-{number}");
            match write(&name).await {
                Ok(()) => acknowledged.push(name),
                Err(why) => {
                    rejection = Some(why);
                    break;
                }
            }
        }
        let rejection = rejection.expect("a write fails on the full disk");
        assert!(rejection.contains("No space left"), "{rejection}");
        // Reads still work.
        control_plane.object(CONFIG_MAPS).await.unwrap();
        evenkeel_tests::harness::throughout(
            "the failure shows",
            Duration::from_secs(4),
            async || match (
                control_plane.object("/readyz").await,
                control_plane.try_command(&["status"]),
            ) {
                (Err(_), Err(status)) if status.contains("NotWritable") => Ok(()),
                other => Err(format!("{other:?}")),
            },
        )
        .await;
        disk.restore_capacity();
        let name = format!("r{round}-after");
        eventually("writes succeed", Duration::from_secs(30), async || {
            write(&name).await
        })
        .await;
        acknowledged.push(name);
        control_plane.ready().await;
    }
    assert!(control_plane.process().exit_status().is_none());

    control_plane.kill();
    control_plane.restart().await;
    for name in &acknowledged {
        let path = format!("{CONFIG_MAPS}/{name}");
        control_plane.object(&path).await.unwrap();
    }
    // The process must exit before its disk is unmounted.
    control_plane.kill();
    drop(disk);
}
