//! Pagination: all pages are of one revision despite concurrent writes, and together they equal the full list.

use std::sync::Arc;

use evenkeel_store::{ListQuery, Listing, Object, Scope, Store};

use crate::common::{all, commit_create, commit_one, delete, key, options, pods, update};

/// More objects than the cache reads per chunk, so that a page spans several chunks.
const OBJECTS: usize = 1000;

fn is_every_tenth(object: &Object) -> bool {
    object.key.name().ends_with('0')
}

fn paths(listing: &Listing) -> Vec<Arc<str>> {
    let paths = listing.objects.iter();
    paths.map(|object| Arc::clone(&object.key.path)).collect()
}

#[tokio::test]
async fn pages_add_up_to_the_full_list_at_their_revision() {
    let store = Store::in_memory(options());
    for number in 0..OBJECTS {
        let namespace = if number % 2 == 0 { "even" } else { "odd" };
        commit_create(&store, &key(namespace, &format!("o{number:04}")), "1").await;
    }
    let selective: &dyn Fn(&Object) -> bool = &is_every_tenth;
    for (scope, filter, counted, limit) in [
        (all(), selective, false, 7),
        (all(), &|_| true, true, 300),
        (Scope::namespace(pods(), "even"), selective, false, 49),
        (Scope::namespace(pods(), "odd"), &|_| true, true, 13),
        (Scope::namespace(pods(), "odd"), selective, false, 5),
    ] {
        let whole = store.list(&scope, &ListQuery::default(), filter).unwrap();
        let mut query = ListQuery {
            limit: Some(limit),
            ..ListQuery::default()
        };
        let mut found = Vec::new();
        for round in 0.. {
            let page = store.list(&scope, &query, filter).unwrap();
            found.extend(paths(&page));
            assert_eq!(page.revision, whole.revision);
            assert_eq!(page.more, found.len() < whole.objects.len());
            if counted && page.more {
                assert_eq!(page.remaining, Some(whole.objects.len() - found.len()));
            }
            let Some(last) = page.objects.last().filter(|_| page.more) else {
                break;
            };
            query.after = Some(last.key.path.to_string());
            query.at = Some(page.revision);
            // Creates, deletes and updates between pages must not show up in later pages.
            let (new_name, old_name) =
                (format!("p{round}"), format!("o{:04}", OBJECTS - 1 - round));
            for namespace in ["even", "odd"] {
                if store.get(&key(namespace, &new_name)).is_none() {
                    commit_create(&store, &key(namespace, &new_name), "1").await;
                }
                if let Some(object) = store.get(&key(namespace, &old_name)) {
                    if round % 2 == 0 {
                        commit_one(&store, delete(&object.key, object.revision)).await;
                    } else {
                        commit_one(&store, update(&object.key, object.revision, "2")).await;
                    }
                }
            }
        }
        assert_eq!(found, paths(&whole));
    }
}
