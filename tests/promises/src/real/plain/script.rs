//! Generates a script of kubectl and Helm commands from a seed. Each line is a shell command, and a script keeps to a few objects.

use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use serde_json::{Value, json};

use super::manifests::{KINDS, Manifest};

/// How long a command waits. What can come true does so within seconds.
const TIMEOUT: &str = "--timeout=20s";

struct Generator {
    random: StdRng,
    manifests: Vec<Manifest>,
}

pub fn generate(seed: u64) -> Vec<String> {
    let mut generator = Generator {
        random: StdRng::seed_from_u64(seed),
        manifests: Vec::new(),
    };
    let length = generator.random.random_range(5..=8);
    if generator.chance(20) {
        return (0..length)
            .map(|index| generator.helm(index == 0))
            .collect();
    }
    for _ in 0..generator.one_of(&[1, 1, 2, 3]) {
        let (kind, _) = KINDS
            .choose_weighted(&mut generator.random, |(_, weight)| *weight)
            .expect("a kind");
        if generator.manifests.iter().all(|one| one.kind != *kind) {
            let deletes_claims = generator.chance(40);
            generator.manifests.push(Manifest {
                deletes_claims,
                ..Manifest::new(kind)
            });
        }
    }
    let all: Vec<_> = generator.manifests.iter().map(Manifest::render).collect();
    let first = format!("{} | kubectl apply -f -{}", list(&all), generator.wait(0));
    [first]
        .into_iter()
        .chain((1..length).map(|_| generator.kubectl()))
        .collect()
}

fn list(objects: &[Value]) -> String {
    format!(
        "echo '{}'",
        json!({"apiVersion": "v1", "kind": "List", "items": objects})
    )
}

impl Generator {
    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).expect("a choice").clone()
    }

    /// Returns an image. The pods of `crash` never become Ready, and those of `missing` never start.
    fn image(&mut self) -> &'static str {
        self.one_of(&[
            "app:1", "app:2", "app:2", "app:3", "app:3", "app:4", "crash", "missing",
        ])
    }

    /// Returns a command that waits for an object, as half of all changes are followed by one at once.
    fn wait(&mut self, index: usize) -> String {
        let Manifest { kind, .. } = self.manifests[index];
        let command = match kind {
            _ if self.chance(50) => return String::new(),
            "Deployment" if self.chance(25) => "wait --for=condition=Available",
            "Deployment" | "StatefulSet" | "DaemonSet" => "rollout status",
            "Job" => "wait --for=condition=Complete",
            "Pod" => "wait --for=condition=Ready",
            "PersistentVolumeClaim" => "wait --for=jsonpath={.status.phase}=Bound",
            _ => "wait --for=create",
        };
        format!(
            " && kubectl {command} {} {TIMEOUT}",
            self.manifests[index].target()
        )
    }

    /// Edits the user's file of an object, and returns the command that prints it.
    fn edited(&mut self, index: usize) -> String {
        let (choice, image, count) = (
            self.random.random_range(0..8),
            self.image(),
            self.random.random_range(0..4),
        );
        let manifest = &mut self.manifests[index];
        match choice {
            0 | 1 => manifest.image = image,
            2 => manifest.replicas = (count > 0).then_some(count),
            3 => manifest.setting = (count > 0).then_some(count),
            4 => manifest.port = 8000 + count,
            5 => manifest.size += 1,
            6 => manifest.has_option = !manifest.has_option,
            _ => {}
        }
        format!("echo '{}'", manifest.render())
    }

    fn kubectl(&mut self) -> String {
        let index = self.random.random_range(0..self.manifests.len());
        let target = self.manifests[index].target();
        let command = match self.random.random_range(0..20) {
            0..4 => {
                let flags = self.one_of(&[
                    "",
                    "",
                    " --server-side",
                    " --server-side --force-conflicts",
                    " --force --timeout=20s",
                ]);
                format!("{} | kubectl apply{flags} -f -", self.edited(index))
            }
            4 => return self.prune(),
            5 | 6 => format!(
                "{} | kubectl replace{} -f -",
                self.edited(index),
                self.one_of(&["", "", " --force"])
            ),
            7 => format!(
                "KUBE_EDITOR='sed -i -e s/app:[0-9]$/app:5/ -e s/tier:.front$/tier:\\ back/' kubectl edit {target}"
            ),
            8 => {
                let verb = self.one_of(&["label", "annotate"]);
                format!(
                    "kubectl {verb} {target} {}",
                    self.one_of(&["tier=back --overwrite", "tier=back", "tier-", "owner=shop"])
                )
            }
            9..12 => return self.delete(index),
            _ => self.of_kind(index),
        };
        command + &self.wait(index)
    }

    /// Applies some of the files, and prunes the objects of the others.
    fn prune(&mut self) -> String {
        let mut kept: Vec<_> = self.manifests.iter().map(Manifest::render).collect();
        kept.shuffle(&mut self.random);
        kept.truncate(self.random.random_range(0..=kept.len()));
        kept.push(Manifest::new("ConfigMap").render());
        kept.dedup_by_key(|object| object["kind"].clone());
        format!(
            "{} | kubectl apply --prune -l part-of=shop -f -",
            list(&kept)
        )
    }

    /// Deletes an object. The file is mostly applied again, at once or in a step of its own.
    fn delete(&mut self, index: usize) -> String {
        let target = self.manifests[index].target();
        let mode = self.one_of(&[
            "",
            "--cascade=foreground",
            "--cascade=orphan",
            "--cascade=orphan",
            "--now",
            "--force --grace-period=0",
            "--wait=false",
        ]);
        let then = match self.random.random_range(0..4) {
            _ if mode == "--wait=false" => {
                format!(" && kubectl wait --for=delete {target} {TIMEOUT}")
            }
            0 => String::new(),
            1 => format!(
                " && sleep 3 && {} | kubectl apply -f -{}",
                self.edited(index),
                self.wait(index)
            ),
            _ => format!(
                "\n{} | kubectl apply -f -{}",
                self.edited(index),
                self.wait(index)
            ),
        };
        format!("kubectl delete {target} {mode} {TIMEOUT}{then}")
    }

    /// Returns a command that only some kinds have.
    fn of_kind(&mut self, index: usize) -> String {
        let (kind, target) = (self.manifests[index].kind, self.manifests[index].target());
        let (image, count) = (self.image(), self.random.random_range(0..4));
        let patch = |type_: &str, body: Value| format!("patch {target} --type={type_} -p '{body}'");
        let merge = |spec: Value| patch("merge", json!({"spec": spec}));
        let mut commands = vec![patch(
            "json",
            json!([{"op": "add", "path": "/metadata/labels/patched", "value": format!("v{count}")}]),
        )];
        if [
            "Deployment",
            "StatefulSet",
            "DaemonSet",
            "CronJob",
            "Job",
            "Pod",
        ]
        .contains(&kind)
        {
            commands.extend([
                format!("set image {target} main={image}"),
                format!("set image {target} main=app:{}", count + 6),
            ]);
            commands.push(format!(
                "set env {target} {}",
                self.one_of(&["MODE=fast", "MODE=slow", "MODE-", "SETTING-"])
            ));
            commands.push(format!(
                "set resources {target} --requests=cpu={}m",
                10 + count
            ));
        }
        if ["Deployment", "StatefulSet", "DaemonSet"].contains(&kind) {
            let verbs = [
                "restart",
                "undo",
                "undo",
                "undo --to-revision=1",
                "history",
                "history --revision=2",
            ];
            commands.extend(verbs.map(|verb| format!("rollout {verb} {target}")));
            commands.push(patch("strategic", json!({"spec": {"template": {"spec": {"containers": [{"name": "sidecar", "image": "proxy:1"}]}}}})));
        }
        if ["Deployment", "StatefulSet"].contains(&kind) {
            commands.extend(
                ["", "", " --current-replicas=2"]
                    .map(|flag| format!("scale {target} --replicas={count}{flag}")),
            );
        }
        commands.extend(match kind {
            "Deployment" => vec![
                format!("rollout pause {target}"),
                format!("rollout pause {target}"),
                format!("rollout resume {target}"),
                format!("expose {target} --port=80 --name=exposed"),
            ],
            "StatefulSet" => {
                vec![merge(json!({"updateStrategy": {"rollingUpdate": {"partition": count}}})); 2]
            }
            "Job" => vec![
                merge(json!({"suspend": count < 2})),
                merge(json!({"parallelism": count})),
            ],
            "CronJob" => vec![
                merge(json!({"suspend": count < 2})),
                format!("create job run-{count} --from={target}"),
            ],
            "Service" => vec![
                merge(json!({"type": self.one_of(&["NodePort", "ClusterIP", "LoadBalancer"])})),
                merge(json!({"clusterIP": "None"})),
                format!("set selector {target} app=other"),
            ],
            "ConfigMap" | "Secret" => vec![
                patch("merge", json!({"immutable": true})),
                patch("merge", json!({"data": {"more": "bW9yZQ=="}})),
                patch("merge", json!({"data": null})),
            ],
            "PersistentVolumeClaim" => vec![merge(
                json!({"resources": {"requests": {"storage": format!("{}Gi", count + 1)}}}),
            )],
            _ => Vec::new(),
        });
        format!("kubectl {}", self.one_of(&commands))
    }

    fn helm(&mut self, is_first: bool) -> String {
        let wait = self.one_of(&["", "--wait", "--wait", "--wait --wait-for-jobs"]);
        let values = [
            format!("image={}", self.image()),
            format!("replicas={}", self.random.random_range(0..4)),
            format!("database={}", self.chance(50)),
            format!("hook={}", self.one_of(&["", "", "app:1", "app:2"])),
            format!("setting={}", self.random.random_range(0..3)),
        ];
        let values = values
            .into_iter()
            .filter(|_| self.chance(60))
            .map(|value| format!("--set {value}"));
        let values = values.collect::<Vec<_>>().join(" ");
        match if is_first {
            0
        } else {
            self.random.random_range(0..12)
        } {
            0..6 => {
                let flag = self.one_of(&["", "", "--atomic", "--reuse-values", "--force"]);
                format!("helm upgrade --install shop \"$CHART\" {values} {flag} {wait} {TIMEOUT}")
            }
            6 | 7 => format!(
                "helm rollback shop {} {wait} {TIMEOUT}",
                self.one_of(&["", "1"])
            ),
            8 => format!(
                "helm uninstall shop {} {TIMEOUT}",
                self.one_of(&[
                    "",
                    "--wait",
                    "--keep-history",
                    "--cascade=foreground --wait",
                    "--cascade=orphan"
                ])
            ),
            9 => format!("helm test shop {TIMEOUT}"),
            10 => format!(
                "kubectl scale deployment/shop --replicas={}",
                self.random.random_range(0..4)
            ),
            _ => format!(
                "kubectl rollout restart deployment/shop && kubectl rollout status deployment/shop {TIMEOUT}"
            ),
        }
    }
}
