//! Machines of one test: network namespaces on a bridge, that can be unplugged and cut off from one another while programs run
//! on them. They are gone with the last handle; what a killed test left behind, the next one removes.

use std::{net::Ipv4Addr, process::Command, sync::Arc};

/// Names begin with this, and the process that made them.
const PREFIX: &str = "ek";

/// See the [module](self).
pub struct Machine {
    name: String,
    pub address: Ipv4Addr,
    /// Goes after the last machine.
    _bridge: Arc<Bridge>,
}

struct Bridge(String);

/// Runs `ip`; `Err` is what it said.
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
    /// So many, that reach one another and are reached from here. One call for each test process. Skips the test where
    /// that is not allowed.
    pub fn network(count: u8) -> Vec<Self> {
        super::skip::require_program("ip");
        Self::try_network(count).unwrap_or_else(|why| {
            super::skip::unsupported(&format!("no network namespaces: {why}"))
        })
    }

    fn try_network(count: u8) -> Result<Vec<Self>, String> {
        clear_up();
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

    /// A program that will run on it.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name]).arg(program);
        command
    }

    /// Pulls its cable, or puts it back.
    pub fn set_plugged(&self, plugged: bool) {
        let state = if plugged { "up" } else { "down" };
        ip(&format!("link set {} {state}", self.name)).unwrap_or_else(|why| panic!("{why}"));
    }

    /// Whether this one and another hear of each other.
    pub fn set_reaches(&self, other: &Self, reaches: bool) {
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
    // With the namespace its end of the cable would go too, but later.
    let _ = ip(&format!("link del {machine}"));
    let _ = ip(&format!("netns del {machine}"));
}

/// Removes what belongs to tests that are gone.
fn clear_up() {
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
