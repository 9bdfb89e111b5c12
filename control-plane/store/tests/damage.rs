//! Bytes of the store's file change while the store runs.

use std::{fs, os::unix::fs::FileExt as _, path::Path, time::Duration};

use evenkeel_store::{OpenError, Store, restore};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::common::*;

const FILE: &str = "store.redb";
const PAGE_BYTES: usize = 4096;

async fn open(dir: &Path) -> Result<Store, OpenError> {
    Store::open(dir, options(), keyring()).await
}

/// Writes or deletes a few of the namesakes, whose rows derive from each other.
async fn write_some(store: &Store, rng: &mut StdRng, count: usize) {
    for _ in 0..count {
        let name = rng.random_range(0..4);
        let key = key(&rng.random_range(0..10).to_string(), &name.to_string());
        let text = format!("{} {}", manifest(name, 300), rng.random::<u32>());
        let write = match store.get(&key) {
            None => create(&key, &text),
            Some(old) if rng.random_bool(0.2) => delete(&key, old.revision),
            Some(old) => update(&key, old.revision, &text),
        };
        // A write that meets the damage may fail. The store then has to take the next one.
        if store.commit(vec![write]).await.is_err() {
            let repaired = async {
                while store.failure().is_some() {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(10), repaired)
                .await
                .expect("repaired");
        }
    }
}

/// Each page that is in use is damaged in turn, each time in a new copy of one store.
#[tokio::test]
async fn no_wrong_value_is_served_backed_up_or_restored() {
    let mut rng = StdRng::seed_from_u64(96);
    let original = tempfile::tempdir().unwrap();
    let store = open(original.path()).await.unwrap();
    write_some(&store, &mut rng, 100).await;
    store.set_state("state", "kept".into()).await.unwrap();
    store.close().await.unwrap();
    let intact = fs::read(original.path().join(FILE)).unwrap();
    let mut repairs = Vec::new();
    for (number, page) in intact.chunks(PAGE_BYTES).enumerate() {
        let Some(used) = page.iter().rposition(|byte| *byte != 0) else {
            continue;
        };
        let offset = (number * PAGE_BYTES + rng.random_range(0..=used)) as u64;
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::write(data.join(FILE), &intact).unwrap();
        let store = open(&data).await.unwrap();
        let before = contents(&store);

        let file = fs::File::options()
            .read(true)
            .write(true)
            .open(data.join(FILE))
            .unwrap();
        let mut byte = [0];
        if file.read_exact_at(&mut byte, offset).is_err() {
            continue;
        }
        file.write_all_at(&[byte[0] ^ (1 << rng.random_range(0..8))], offset)
            .unwrap();
        assert_eq!(contents(&store), before, "at {offset}");

        // A copy of the damaged file is refused or right.
        let copy = dir.path().join("copy");
        if restore(&data.join(FILE), &copy).is_ok()
            && let Ok(copied) = open(&copy).await
        {
            assert_eq!(contents(&copied), before, "at {offset}");
        }

        write_some(&store, &mut rng, 5).await;
        let expected = contents(&store);
        back_up(&store, &dir.path().join("backup"));
        let restored = dir.path().join("restored");
        restore(&dir.path().join("backup"), &restored).unwrap();
        assert_eq!(
            contents(&open(&restored).await.unwrap()),
            expected,
            "at {offset}"
        );

        store.close().await.unwrap();
        repairs.extend(store.repairs().last());
        let again = open(&data)
            .await
            .unwrap_or_else(|error| panic!("at {offset}: {error}"));
        assert_eq!(contents(&again), expected, "at {offset}");
        assert_eq!(again.state("state").unwrap(), "kept");
    }
    assert!(repairs.len() > 10, "{repairs:?}");
    assert!(
        repairs
            .iter()
            .any(|repair| repair.to_string().contains("pods")),
        "{repairs:?}"
    );
}
