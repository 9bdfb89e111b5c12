use std::collections::BTreeSet;

use evenkeel_placement::division::webster::{Party, TieBreak, allocate};
use serde_json::{Value, json};

use crate::karmada::exact;

#[test]
fn webster_allocation_matches_karmada() {
    exact(
        "webster",
        |input| {
            let number = |of: &str, name: &str| input[of][name].as_i64().unwrap_or(0);
            let names: BTreeSet<&String> = ["votes", "initial"]
                .iter()
                .filter_map(|of| input[of].as_object())
                .flat_map(|map| map.keys())
                .collect();
            let mut parties: Vec<Party<'_>> = names
                .into_iter()
                .map(|name| Party {
                    name,
                    votes: number("votes", name),
                    seats: number("initial", name),
                })
                .collect();
            let tie = TieBreak::of_uid(input["uid"].as_str().unwrap_or_default());
            allocate(&mut parties, input["seats"].as_i64().unwrap_or(0), tie);
            let result: Vec<Value> = parties
                .iter()
                .map(|party| json!({"name": party.name, "seats": party.seats}))
                .collect();
            let direction = match tie {
                TieBreak::Ascending => "ascending",
                TieBreak::Descending => "descending",
            };
            json!({"result": result, "tieBreakByName": direction})
        },
        Clone::clone,
    );
}
