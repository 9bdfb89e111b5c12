//! Get and list load. The API server serves both from memory.

use std::{num::NonZeroUsize, time::Duration};

use evenkeel_tests::{
    harness::ControlPlane,
    targets::{LoadError, MissedTargets},
};

use crate::{
    create::{self, CONFIG_MAPS},
    crowd::{self, Request},
};

#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    crowd: crowd::Flags,
    /// Number of concurrent clients that list.
    #[arg(long, default_value = "2")]
    listers: NonZeroUsize,
    /// Number of objects to create before measuring.
    #[arg(long, default_value = "10000")]
    objects: NonZeroUsize,
    /// Bytes of data in each object.
    #[arg(long, default_value_t = 1000)]
    size: usize,
}

pub async fn run(
    control_plane: &mut ControlPlane,
    flags: &Flags,
) -> Result<MissedTargets, LoadError> {
    let (clients, objects, size) = (flags.crowd.clients.get(), flags.objects.get(), flags.size);
    let filling = crowd::Flags {
        duration: Duration::MAX,
        ..flags.crowd
    };
    crowd::run(control_plane, filling, move |client, number| {
        let index = number * clients + client;
        (index < objects).then(|| create::request(&format!("m{index}"), size))
    })
    .await?;

    let get = move |_, _| {
        let index = rand::random_range(0..objects);
        Some(Request::get(format!("{CONFIG_MAPS}/m{index}")))
    };
    let gets = crowd::run(control_plane, flags.crowd, get).await?;
    println!("gets among {objects} objects by {clients} clients: {gets}");

    let listers = crowd::Flags {
        clients: flags.listers,
        ..flags.crowd
    };
    let list = |_, _| Some(Request::get(CONFIG_MAPS.into()));
    let lists = crowd::run(control_plane, listers, list).await?;
    println!("full lists by {} clients: {lists}", flags.listers);
    Ok(MissedTargets::new())
}
