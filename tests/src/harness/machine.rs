//! Simulated machines: network namespaces on a bridge, which a test can disconnect or partition while programs run in them.
//! They are removed on drop. The next test removes those that a killed test left behind.

use std::{net::Ipv4Addr, process::Command, sync::Arc};

/// The prefix of namespace and bridge names, which is followed by the ID of the process that created them.
const PREFIX: &str = "ek";

/// A network namespace with one address on the test's bridge.
pub struct Machine {
    name: String,
    pub address: Ipv4Addr,
    /// The bridge is removed with the last machine.
    _bridge: Arc<Bridge>,
}

struct Bridge(String);

/// Runs `ip`. Returns its standard output, or its standard error if it fails.
fn ip(arguments: &str) -> Result<String, String> {
    let output = Command::new("ip")
        .args(arguments.split_whitespace())
        .output()
        .map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(format!("ip {arguments}: {}", why.trim()))
}

impl Machine {
    /// Creates `count` machines that are reachable from each other and from the test. Call this at most once per test process.
    pub fn network(count: u8) -> Vec<Self> {
        super::programs::require("ip");
        Self::try_network(count).unwrap_or_else(|why| panic!("no network namespaces: {why}"))
    }

    fn try_network(count: u8) -> Result<Vec<Self>, String> {
        remove_leftovers();
        let process = std::process::id();
        let name = format!("{PREFIX}{process}");
        let [.., high, low] = process.to_be_bytes();
        let address = |host| Ipv4Addr::new(10, 128 | high, low, host);
        ip(&format!("link add {name} type bridge"))?;
        let bridge = Arc::new(Bridge(name.clone()));
        ip(&format!("addr add {}/24 dev {name}", address(254)))?;
        ip(&format!("link set {name} up"))?;
        (1..=count)
            .map(|host| {
                let own = format!("{name}m{host}");
                ip(&format!("netns add {own}"))?;
                let machine = Self {
                    name: own.clone(),
                    address: address(host),
                    _bridge: Arc::clone(&bridge),
                };
                ip(&format!(
                    "link add {own} type veth peer name eth0 netns {own}"
                ))?;
                ip(&format!("link set {own} master {name} up"))?;
                ip(&format!("-n {own} link set lo up"))?;
                ip(&format!("-n {own} addr add {}/24 dev eth0", address(host)))?;
                ip(&format!("-n {own} link set eth0 up"))?;
                Ok(machine)
            })
            .collect()
    }

    /// Builds a command that runs `program` on this machine.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name]).arg(program);
        command
    }

    /// Sets the machine's network link up or down.
    pub fn set_link_up(&self, is_up: bool) {
        let state = if is_up { "up" } else { "down" };
        ip(&format!("link set {} {state}", self.name)).unwrap_or_else(|why| panic!("{why}"));
    }

    /// Partitions this machine from `other` in both directions, or removes the partition.
    pub fn set_reachable(&self, other: &Self, reaches: bool) {
        let change = if reaches { "del" } else { "add" };
        for (from, to) in [(self, other), (other, self)] {
            let route = format!("-n {} route {change} blackhole {}", from.name, to.address);
            ip(&route).unwrap_or_else(|why| panic!("{why}"));
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        remove(&self.name);
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        let _ = ip(&format!("link del {}", self.0));
    }
}

fn remove(machine: &str) {
    // Deleting the namespace would also delete the veth pair, but only asynchronously.
    let _ = ip(&format!("link del {machine}"));
    let _ = ip(&format!("netns del {machine}"));
}

/// Removes the namespaces and bridges of test processes that have exited.
fn remove_leftovers() {
    let is_gone = |name: &str| {
        let process = name.strip_prefix(PREFIX)?.split('m').next()?;
        let process = process.parse::<u32>().ok()?;
        Some(!std::path::Path::new(&format!("/proc/{process}")).exists())
    };
    let namespaces = ip("netns list").unwrap_or_default();
    for name in namespaces
        .lines()
        .filter_map(|line| line.split_whitespace().next())
    {
        if is_gone(name) == Some(true) {
            remove(name);
        }
    }
    let bridges = ip("-o link show type bridge").unwrap_or_default();
    for name in bridges.lines().filter_map(|line| line.split(": ").nth(1)) {
        if is_gone(name) == Some(true) {
            let _ = ip(&format!("link del {name}"));
        }
    }
}
