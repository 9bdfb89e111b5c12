//! Several replicas on one store: leader election, fencing of a former leader, and replica broadcasts.

use std::time::Duration;

use evenkeel_store::Store;
use tokio::time::Instant;

use crate::common::{homes::engines, *};

/// Polls until `check` returns a value. Panics after 15 s.
async fn eventually<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(15);
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}: timed out");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn with_timeout<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future)
        .await
        .unwrap_or_else(|_| panic!("{what}: timed out"))
}

#[tokio::test]
async fn a_single_replica_becomes_leader_immediately() {
    for (name, opened) in engines(options()).await {
        let store: &Store = &opened.store;
        let leadership = with_timeout(name, store.campaign("me")).await;
        assert_eq!(leadership.fence().is_some(), store.is_shared(), "{name}");
        let written = store
            .commit_as(leadership.fence(), vec![create(&key("n", "a"), "1")])
            .await;
        assert!(written.is_ok(), "{name}: {written:?}");
        for value in ["first", "second"] {
            let settled = store.settle_state("once", value.into()).await;
            assert_eq!(settled.expect(name), "first", "{name}");
        }
        store.post("me", "hello".into()).await.expect(name);
        assert_eq!(store.notices().len(), 1, "{name}");
        leadership.resign().await;
        with_timeout(name, store.campaign("me")).await;
    }
}

#[cfg(feature = "etcd")]
mod shared {
    use evenkeel_store::CommitError;

    use super::*;
    use crate::common::etcd::{Proxy, open, options_for, shared};

    #[tokio::test]
    async fn a_standby_takes_over_when_the_leader_resigns() {
        let address = shared();
        let etcd = options_for(address);
        let [one, two] = [open(&etcd, &options()).await, open(&etcd, &options()).await];
        let first = with_timeout("one leads", one.campaign("one")).await;
        {
            let mut second = std::pin::pin!(two.campaign("two"));
            let early = tokio::time::timeout(Duration::from_secs(2), second.as_mut()).await;
            assert!(early.is_err(), "there are two leaders at the same time");
            let fence = first.fence().cloned();
            first.resign().await;
            let second = with_timeout("two leads", second).await;
            // A write with the former leader's fence is rejected, while its unfenced writes still succeed.
            let late = one.commit_as(fence.as_ref(), vec![create(&key("n", "a"), "1")]);
            assert!(matches!(late.await, Err(CommitError::Unavailable(_))));
            commit_create(&one, &key("n", "b"), "1").await;
            let timely = two.commit_as(second.fence(), vec![create(&key("n", "a"), "2")]);
            assert!(timely.await.is_ok());
        }
    }

    #[tokio::test]
    async fn a_partitioned_leader_is_replaced_within_five_seconds_and_fenced() {
        let address = shared();
        let proxy = Proxy::start(address);
        let mut cut_off = options_for(proxy.address);
        let one = open(&cut_off, &options()).await;
        cut_off.endpoints = vec![format!("http://{address}")];
        let two = open(&cut_off, &options()).await;
        let first = with_timeout("one leads", one.campaign("one")).await;
        one.post("one", "here".into()).await.expect("posted");
        eventually("the broadcast of replica one arrives", || {
            two.notices().pop()
        })
        .await;

        proxy.set_down(true);
        let cut = Instant::now();
        let second = with_timeout("two leads", two.campaign("two")).await;
        assert!(
            cut.elapsed() < Duration::from_secs(5),
            "{:?}",
            cut.elapsed()
        );
        eventually("the broadcast expires", || {
            two.notices().is_empty().then_some(())
        })
        .await;

        proxy.set_down(false);
        crate::common::etcd::wait_until_writable(&one).await;
        let late = one.commit_as(first.fence(), vec![create(&key("n", "a"), "1")]);
        assert!(late.await.is_err());
        with_timeout("replica one notices the lost leadership", first.lost()).await;
        // The fence must also stop a former leader from writing state blobs.
        let late = one.set_state_as(first.fence(), "times", "of one".into());
        assert!(late.await.is_err());
        assert_eq!(one.statistics().late_writes, 2);
        let timely = two.set_state_as(second.fence(), "times", "of two".into());
        timely.await.expect("stored");
        assert_eq!(two.state("times"), Some("of two".into()));
        let timely = two.commit_as(second.fence(), vec![create(&key("n", "a"), "2")]);
        assert!(timely.await.is_ok());
    }

    #[tokio::test]
    async fn concurrent_replicas_agree_on_the_first_state_value() {
        let address = shared();
        let etcd = options_for(address);
        let [one, two] = [open(&etcd, &options()).await, open(&etcd, &options()).await];
        let (first, second) = tokio::join!(
            one.settle_state("authority", "of one".into()),
            two.settle_state("authority", "of two".into()),
        );
        let settled = first.expect("settled");
        assert_eq!(second.expect("settled"), settled);
        assert_eq!(one.state("authority"), Some(settled.clone()));
        assert_eq!(two.state("authority"), Some(settled));
        one.set_state("times", "1".into()).await.expect("stored");
        eventually("the state blob of replica one arrives", || {
            two.state("times")
        })
        .await;
        one.post("one", "here".into()).await.expect("posted");
        eventually("the broadcast of replica one arrives", || {
            two.notices().pop()
        })
        .await;
        one.close().await.expect("closed");
        eventually("closing replica one deletes its broadcast", || {
            two.notices().is_empty().then_some(())
        })
        .await;
        assert!(two.state("times").is_some());
    }

    /// A replica must recognize its own leader key. Otherwise it stands by while renewing that key's lease, and no replica leads.
    #[tokio::test]
    async fn a_winner_that_missed_the_response_leads_on_retry() {
        let address = shared();
        let store = open(&options_for(address), &options()).await;
        drop(with_timeout("it wins", store.campaign("one")).await);
        let leadership = with_timeout("it leads", store.campaign("one")).await;
        let written = store.commit_as(leadership.fence(), vec![create(&key("n", "a"), "1")]);
        assert!(written.await.is_ok());
    }
}
