//! The pods of a SparkApplication, which Spark derives from settings in its own units.

use serde_json::{Value, json};

use crate::{
    builtin::replicas::count,
    pod_sets::{Gap, PodSet},
};

const MEBIBYTE: i64 = 1 << 20;
const DEFAULT_MEMORY: i64 = 1024 * MEBIBYTE;
const MIN_OVERHEAD: i64 = 384 * MEBIBYTE;

pub(super) fn pod_sets(spec: &Value) -> Vec<PodSet<'static>> {
    vec![
        pod_set(spec, "driver", 1),
        pod_set(spec, "executor", executors(spec)),
    ]
}

/// Returns the executors that Spark starts with.
fn executors(spec: &Value) -> i32 {
    let configured = spec["sparkConf"]["spark.executor.instances"].as_str();
    let instances =
        count(&spec["executor"]["instances"]).or(configured.and_then(|text| text.parse().ok()));
    let dynamic = &spec["dynamicAllocation"];
    if dynamic["enabled"] != true {
        return instances.unwrap_or(1);
    }
    let lower_bounds = [
        instances,
        count(&dynamic["initialExecutors"]),
        count(&dynamic["minExecutors"]),
    ];
    lower_bounds.into_iter().flatten().max().unwrap_or(0)
}

/// Returns a setting of a role, which may also be given in `sparkConf`.
fn setting<'a>(spec: &'a Value, role: &str, name: &str) -> Option<&'a Value> {
    spec[role]
        .get(name)
        .or(spec["sparkConf"].get(format!("spark.{role}.{name}")))
}

/// Parses a size of the JVM, whose units are binary. A bare number counts mebibytes.
fn bytes(size: &Value) -> Option<i64> {
    let text = size.as_str()?.to_ascii_lowercase();
    let digits = text.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let shift = match &text[digits.len()..] {
        "b" => 0,
        "k" | "kb" => 10,
        "" | "m" | "mb" => 20,
        "g" | "gb" => 30,
        "t" | "tb" => 40,
        "p" | "pb" => 50,
        _ => return None,
    };
    i64::from(digits.parse::<u32>().ok()?).checked_mul(1 << shift)
}

/// Returns the memory of a pod, or `None` if a size cannot be read.
fn memory(spec: &Value, role: &str) -> Option<i64> {
    let heap = setting(spec, role, "memory").map_or(Some(DEFAULT_MEMORY), bytes)?;
    let is_jvm = spec["type"] == "Java" || spec["type"] == "Scala";
    let factor: f64 = match spec["memoryOverheadFactor"].as_str() {
        Some(text) => text.parse().ok()?,
        None if is_jvm => 0.1,
        None => 0.4,
    };
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    let by_factor = ((heap as f64 * factor) as i64).max(MIN_OVERHEAD);
    let overhead = setting(spec, role, "memoryOverhead").map_or(Some(by_factor), bytes)?;
    let mut total = heap.checked_add(overhead)?;
    if role == "executor" {
        let settings = &spec["sparkConf"];
        if let Some(size) = settings.get("spark.executor.pyspark.memory")
            && spec["type"] == "Python"
        {
            total = total.checked_add(bytes(size)?)?;
        }
        if let Some(size) = settings.get("spark.memory.offHeap.size")
            && settings["spark.memory.offHeap.enabled"] == "true"
        {
            total = total.checked_add(bytes(size)?)?;
        }
    }
    Some(total)
}

fn pod_set(spec: &Value, role: &str, pods: i32) -> PodSet<'static> {
    let own = &spec[role];
    let settings = &spec["sparkConf"];
    let cores = own
        .get("coreRequest")
        .or(settings.get(format!("spark.kubernetes.{role}.request.cores")))
        .or(setting(spec, role, "cores"));
    let mut resources = json!({"requests": {"cpu": cores.unwrap_or(&json!(1))}, "limits": {}});
    if let Some(limit) = own.get("coreLimit") {
        resources["limits"]["cpu"] = limit.clone();
    }
    let memory = memory(spec, role);
    if let Some(memory) = memory {
        resources["limits"]["memory"] = format!("{}Mi", memory / MEBIBYTE).into();
    }
    if let Some(gpu) = own["gpu"]["name"].as_str() {
        resources["limits"][gpu] = own["gpu"]["quantity"].clone();
    } else if let Some(vendor) = settings[format!("spark.{role}.resource.gpu.vendor")].as_str() {
        let amount = &settings[format!("spark.{role}.resource.gpu.amount")];
        resources["limits"][format!("{vendor}/gpu")] = amount.clone();
    }

    let template = &own["template"]["spec"];
    let mut containers = vec![json!({"name": role, "resources": resources})];
    for list in [&template["containers"], &own["sidecars"]] {
        containers.extend(list.as_array().into_iter().flatten().cloned());
    }
    let mut pod = json!({"containers": containers});
    for field in ["initContainers", "nodeSelector", "tolerations", "affinity"] {
        if let Some(value) = own.get(field).or(template.get(field)).or(spec.get(field)) {
            pod[field] = value.clone();
        }
    }
    let mut set = PodSet::built(role, pods, json!({"spec": pod}));
    if memory.is_none() {
        set.gap = Some(Gap::Resources("write the sizes as Spark does, such as 4g"));
    }
    set
}
