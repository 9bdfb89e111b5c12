//! Shows that the checker can fail: each planted fault has to cause a new violation in its history.
//!
//! The folder `faults` has NAME.patch and NAME.json for each. A patch changes the product only while the variable `FAULT_NAME` is set,
//! so one build with all patches serves for all.

use std::path::Path;

use futures::StreamExt as _;

use crate::{
    checker::Rule,
    history::file,
    known::{self, Known},
    worker,
};

pub async fn check(known: &[Known]) -> Result<(), String> {
    let patches = file::list("faults", "patch")?;
    let tried =
        futures::stream::iter(&patches).map(async |patch| (patch, catch(patch, known).await));
    let (mut tried, mut missed) = (Box::pin(tried.buffered(worker::parallelism())), 0);
    while let Some((patch, result)) = tried.next().await {
        let name = patch.file_stem().unwrap_or_default().display();
        match result {
            Ok(rules) => println!("{name} is caught by {rules:?}."),
            Err(why) => {
                println!("{name} is NOT caught: {why}.");
                missed += 1;
            }
        }
    }
    match missed {
        0 => Ok(()),
        _ => Err(format!(
            "{missed} of {} planted faults are not caught",
            patches.len()
        )),
    }
}

/// Returns the rules that the patch's history breaks in a new way with the fault, if it breaks none without.
async fn catch(patch: &Path, known: &[Known]) -> Result<Vec<Rule>, String> {
    let history = file::read(&patch.with_extension("json"))?;
    let name = patch.file_stem().unwrap_or_default().to_string_lossy();
    let variable = format!("FAULT_{}", name.to_uppercase().replace('-', "_"));
    let broken = async |fault| -> Result<Vec<Rule>, String> {
        let violations = worker::simulate_with(&history, fault).await?.violations;
        let new = violations.iter().filter(|one| !known::is_known(known, one));
        Ok(new.map(|one| one.rule).collect())
    };
    match (broken(None).await?, broken(Some(&variable)).await?) {
        (clean, _) if !clean.is_empty() => Err(format!("its history breaks {clean:?} without it")),
        (_, rules) if rules.is_empty() => Err("its history shows no new violation".to_owned()),
        (_, rules) => Ok(rules),
    }
}
