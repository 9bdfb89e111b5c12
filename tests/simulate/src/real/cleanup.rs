//! Deletes what a test created in a cluster that outlives the test.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::objects::Objects;
use crate::kubeconfig::client_of;

/// Deletes objects by their paths when it is dropped, whether the test passed or failed.
pub struct Cleanup {
    kubeconfig: PathBuf,
    paths: Mutex<Vec<String>>,
}

impl Cleanup {
    pub fn new(kubeconfig: &Path) -> Self {
        Self {
            kubeconfig: kubeconfig.to_owned(),
            paths: Mutex::default(),
        }
    }

    /// Adds the path of an object, which need not exist yet.
    pub fn add(&self, path: &str) {
        self.paths.lock().push(path.to_owned());
    }

    async fn delete_all(&self) {
        let objects = Objects(client_of(&self.kubeconfig).await);
        let paths = std::mem::take(&mut *self.paths.lock());
        for path in paths {
            match objects.delete(&path, "Background").await {
                Err(error) if !error.is_conflict_or_not_found() => {
                    eprintln!("failed to clean up: {error}");
                }
                _ => {}
            }
        }
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        // A destructor cannot wait on the test's runtime.
        std::thread::scope(|scope| {
            let deletion = scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build();
                runtime.expect("a runtime").block_on(self.delete_all());
            });
            if deletion.join().is_err() {
                eprintln!("failed to clean up {}", self.kubeconfig.display());
            }
        });
    }
}
