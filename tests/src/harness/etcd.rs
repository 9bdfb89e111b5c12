//! Runs etcd for control plane replicas: a single member on loopback, or several members in separate network namespaces.

use std::{net::SocketAddr, process::Command};

use serde_json::Value;

use super::{Folder, disk::Disk, free_port, machine::Machine, process::Process};

/// The data directory inside a member's folder.
const DATA: &str = "data";

/// A running etcd cluster.
pub struct Etcd {
    pub members: Vec<Member>,
}

/// One etcd process and its data.
pub struct Member {
    // Field order matters: the process must stop before its disk, folder and network namespace are removed.
    process: Process,
    disk: Option<Disk>,
    folder: Folder,
    pub client: SocketAddr,
    pub machine: Option<Machine>,
    flags: Vec<String>,
}

impl Etcd {
    /// Starts a single member.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a single member with additional flags.
    pub fn start_with(flags: &[&str]) -> Self {
        let loopback = || SocketAddr::from(([127, 0, 0, 1], free_port()));
        Self::start_at(vec![(loopback(), loopback(), None)], flags)
    }

    /// Starts one member on each machine, with additional flags.
    pub fn start_on(machines: Vec<Machine>, flags: &[&str]) -> Self {
        let addresses = machines.into_iter().map(|machine| {
            let at = |port| SocketAddr::from((machine.address, port));
            (at(2379), at(2380), Some(machine))
        });
        Self::start_at(addresses.collect(), flags)
    }

    fn start_at(addresses: Vec<(SocketAddr, SocketAddr, Option<Machine>)>, flags: &[&str]) -> Self {
        super::programs::require("etcd");
        let all: Vec<_> = addresses
            .iter()
            .enumerate()
            .map(|(number, (_, peer, _))| format!("m{number}=http://{peer}"))
            .collect();
        let all = all.join(",");
        let members = addresses
            .into_iter()
            .enumerate()
            .map(|(number, (client, peer, machine))| {
                let mut own = vec![
                    format!("--name=m{number}"),
                    format!("--listen-client-urls=http://{client}"),
                    format!("--advertise-client-urls=http://{client}"),
                    format!("--listen-peer-urls=http://{peer}"),
                    format!("--initial-advertise-peer-urls=http://{peer}"),
                    format!("--initial-cluster={all}"),
                    "--log-level=error".to_owned(),
                ];
                own.extend(flags.iter().map(ToString::to_string));
                let folder = Folder::new();
                let process = spawn(&folder, machine.as_ref(), &own)?;
                Ok(Member {
                    process,
                    disk: None,
                    folder,
                    client,
                    machine,
                    flags: own,
                })
            })
            .collect::<std::io::Result<_>>();
        Self {
            members: members.unwrap_or_else(|error| panic!("failed to start etcd: {error}")),
        }
    }

    /// Returns the `--store` flag that points a control plane at this cluster.
    pub fn flag(&self) -> String {
        format!("--store=etcd://{}", self.endpoints())
    }

    fn endpoints(&self) -> String {
        let members = self.members.iter().map(|member| member.client.to_string());
        members.collect::<Vec<_>>().join(",")
    }

    /// Builds an etcdctl command with the endpoints of all members.
    pub fn command(&self, arguments: &[&str]) -> Command {
        etcdctl(&self.endpoints(), arguments)
    }

    /// Runs etcdctl. Returns its standard output, or its standard error if it fails.
    pub fn ctl(&self, arguments: &[&str]) -> Result<String, String> {
        run(self.command(arguments))
    }

    /// Returns the index of the leader. Panics if there is none.
    pub fn leader(&self) -> usize {
        let status = self.status();
        let leads =
            |member: &Value| member["Status"]["header"]["member_id"] == member["Status"]["leader"];
        let leader = status.iter().find(|member| leads(member));
        let endpoint = leader.and_then(|member| member["Endpoint"].as_str());
        let mut members = self.members.iter();
        members
            .position(|member| Some(member.client.to_string().as_str()) == endpoint)
            .unwrap_or_else(|| panic!("etcd has no leader: {status:?}"))
    }

    /// Transfers the leadership to member `to`.
    pub fn move_leader(&self, to: usize) {
        let address = self.members[to].client.to_string();
        let status = self.status();
        let member = status.iter().find(|member| member["Endpoint"] == *address);
        let id = member.and_then(|member| member["Status"]["header"]["member_id"].as_u64());
        let id = format!("{:x}", id.unwrap_or_default());
        let leader = self.members[self.leader()].client.to_string();
        if leader != address {
            let moved = run(etcdctl(&leader, &["move-leader", &id]));
            moved.unwrap_or_else(|why| panic!("{why}"));
        }
    }

    /// Writes until the quota is exceeded. The cluster must have been started with a small quota.
    pub fn fill(&mut self) {
        self.fill_until(|_, error| error.contains("space exceeded"));
    }

    /// Writes filler keys until `is_full` returns true. `is_full` receives the last write's error, which is empty on success.
    pub fn fill_until(&mut self, mut is_full: impl FnMut(&mut Self, &str) -> bool) {
        let value = "x".repeat(100_000);
        for number in 0..2_000 {
            let put = self.ctl(&["put", &format!("/filler/{number}"), &value]);
            if is_full(self, &put.err().unwrap_or_default()) {
                return;
            }
        }
        panic!("etcd is not full after 2,000 writes");
    }

    /// Deletes the filler keys, compacts, defragments and disarms the alarm, as an operator would.
    pub fn free_space(&self) {
        let run = |arguments: &[&str]| {
            let done = self.ctl(arguments);
            done.unwrap_or_else(|why| panic!("{arguments:?}: {why}"));
        };
        run(&["del", "--prefix", "/filler/"]);
        let revision = self.status()[0]["Status"]["header"]["revision"].to_string();
        run(&["compact", &revision]);
        run(&["defrag", "--command-timeout=1m"]);
        run(&["alarm", "disarm"]);
    }

    /// Returns the output of `etcdctl endpoint status`, one entry per member.
    pub fn status(&self) -> Vec<Value> {
        let output = self.ctl(&["endpoint", "status", "-w", "json"]);
        let output = output.unwrap_or_else(|why| panic!("{why}"));
        serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"))
    }
}

fn etcdctl(endpoints: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new("etcdctl");
    command
        .env("ETCDCTL_API", "3")
        .arg(format!("--endpoints={endpoints}"))
        .args(arguments);
    command
}

fn run(mut command: Command) -> Result<String, String> {
    let output = command
        .output()
        .map_err(|error| format!("failed to run etcdctl (package etcd-client): {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

impl Member {
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Returns the member's log.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Moves the member's data to a dedicated [`Disk`], and restarts the member.
    pub fn move_to_disk(&mut self) {
        self.process.kill();
        self.disk = Some(Disk::mount_over(&self.folder.path().join(DATA)));
        self.restart();
    }

    /// Returns the member's dedicated disk, if it has one.
    pub fn disk(&self) -> Option<&Disk> {
        self.disk.as_ref()
    }

    /// Moves the member's data back from its dedicated disk, and restarts the member.
    pub fn move_off_disk(&mut self) {
        self.process.kill();
        if let Some(disk) = self.disk.take() {
            disk.unmount();
        }
        self.restart();
    }

    /// Restarts the member without its data, which takes its revision back as a restore does.
    pub fn restart_empty(&mut self) {
        self.process.kill();
        std::fs::remove_dir_all(self.folder.path().join(DATA)).expect("the data is removed");
        self.restart();
    }

    /// Restarts the member with its existing data.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process = spawn(&self.folder, self.machine.as_ref(), &self.flags)
            .unwrap_or_else(|error| panic!("failed to restart etcd: {error}"));
    }
}

fn spawn(folder: &Folder, machine: Option<&Machine>, flags: &[String]) -> std::io::Result<Process> {
    // Detect a missing etcd here, because spawning `ip netns exec` would succeed without it.
    Command::new("etcd").arg("--version").output()?;
    let mut command =
        machine.map_or_else(|| Command::new("etcd"), |machine| machine.command("etcd"));
    command
        .arg("--data-dir")
        .arg(folder.path().join(DATA))
        .args(flags);
    Process::start("etcd", &mut command, &folder.path().join("etcd.log"))
}
