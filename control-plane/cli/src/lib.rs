//! The command line and its subcommands. The flags of `serve` are in [`evenkeel_control_plane_server::config`].
//!
//! Each other command has a module. [`remote`] is their client for a running control plane.

#![warn(unreachable_pub)]
#![deny(
    clippy::print_stdout,
    reason = "`terminal::print` survives a closed pipe"
)]

pub mod approve;
mod approve_release;
mod approve_upgrade;
pub mod backup;
pub mod ca;
pub mod cordon;
pub mod discover;
pub mod doctor;
pub mod drain;
pub mod encryption;
pub mod import;
pub mod kubeconfig;
pub mod migrate;
pub mod pause;
pub mod preflight;
pub mod recover;
pub mod remote;
pub mod reports;
pub mod restore;
pub mod revoke;
mod run;
pub mod survivability;
mod terminal;
pub mod token;
pub mod ui;
pub mod unjoin;
pub mod upgrade_agents;
mod waits;

use std::path::PathBuf;

use clap::{Args, FromArgMatches as _, Parser, Subcommand};
use evenkeel_control_plane_server::config::{flags::ServeFlags, settings::SettingsError};

pub use self::run::run;

const ABOUT: &str = "The control plane for a fleet of Kubernetes clusters: an API server for kubectl, and the \
controllers that monitor member clusters and propagate workloads to them.";

/// The name under which the program is the kubectl plugin `kubectl evenkeel`, which serves nothing.
const PLUGIN: &str = "kubectl-evenkeel";

const AFTER_HELP: &str = "\
Each flag has an environment variable, such as EVENKEEL_DATA_DIR for --data-dir.
The YAML file of --config takes the flags' names as keys (data-dir: /var/lib/evenkeel).
A flag overrides its variable, and a variable overrides the file.
Durations are written like 10s, 1m30s or 2h.

Examples:
  evenkeel-control-plane --data-dir /var/lib/evenkeel --advertise fleet.example.com
  kubectl --kubeconfig /var/lib/evenkeel/admin.kubeconfig get clusters
  evenkeel-control-plane token create --data-dir /var/lib/evenkeel --cluster-name member1
  evenkeel-control-plane backup --data-dir /var/lib/evenkeel --to /backup/evenkeel.redb";

#[derive(Debug, Parser)]
#[command(
    name = "evenkeel-control-plane",
    version,
    about = ABOUT,
    after_help = AFTER_HELP,
    args_conflicts_with_subcommands = true,
    max_term_width = 110
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub serve: ServeFlags,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the control plane (the default command)
    #[command(after_help = AFTER_HELP)]
    Serve(Box<ServeFlags>),
    /// Create, list and delete the bootstrap tokens that clusters join with. The control plane must be running
    Token(token::TokenCommand),
    /// Print a kubeconfig for the administrator, a user or an OIDC login, with the context `fleet`. The control plane must be running
    Kubeconfig(Box<kubeconfig::KubeconfigFlags>),
    /// List all that needs attention, with the next step. Exits with 3 if there is any
    Status(reports::StatusFlags),
    /// Show a template's image, revision, replicas and overrides in each cluster. Exits with 3 unless it is Healthy
    Where(reports::WhereFlags),
    /// Say why a template is in some clusters and not in others. Exits with 3 if it is not in --cluster
    Why(reports::WhyFlags),
    /// Show what a rollout changes in each cluster, or else the last change of the pod template. Exits with 3 during a rollout, and with --live unless every member is in sync
    Diff(reports::DiffFlags),
    /// List a template's last edits, approvals, rollbacks, measurements, drift repairs and moves, with their times, authors and causes
    History(reports::TemplateFlags),
    /// Ask each member whether it would accept what some files lead to, and store nothing. Exits with 3 if one rejects it
    Preflight(preflight::PreflightFlags),
    /// Print a link that signs you in to the web UI. The control plane must be running
    Ui(ui::UiFlags),
    /// Keep new workloads away from a cluster
    Cordon(cordon::ClusterFlags),
    /// Let workloads be scheduled to a cluster again, and end its drain
    Uncordon(cordon::ClusterFlags),
    /// Cordon a cluster, and move its workloads to others. Each leaves once its replacement is healthy
    Drain(drain::DrainFlags),
    /// Stop all changes to the members of the fleet, or of some clusters. Heartbeats, status and the proxy go on
    Pause(pause::PauseFlags),
    /// Let changes reach paused clusters again, or list them first
    Resume(pause::ResumeFlags),
    /// End a wait that needs a person: let a workload leave its data, or after a restore let the store replace what is newer in the members
    Confirm(recover::ConfirmFlags),
    /// Delete a delivered object that no Work names from its member
    DeleteLeftover(recover::DeleteLeftoverFlags),
    /// Remove a cluster from the fleet, and delete the objects in it that are available in other clusters
    Unjoin(unjoin::UnjoinFlags),
    /// Show the diff of a revision that waits for an approval, and let it enter its stage
    Approve(approve::ApproveFlags),
    /// Show the diff of a revision that waits for an approval, and roll it back
    Reject(approve::ApproveFlags),
    /// Have the agents take another image, in the stages of a RolloutStrategy
    UpgradeAgents(upgrade_agents::UpgradeAgentsFlags),
    /// Say whether the fleet survives the loss of each region, zone, provider and cluster. Fails if it does not
    Survivability(survivability::SurvivabilityFlags),
    /// Check connectivity, certificates, RBAC, clocks and versions, and say what to fix
    Doctor(doctor::DoctorFlags),
    /// Revoke the credentials of a cluster or a user at once. The control plane must be running
    Revoke(revoke::RevokeFlags),
    /// Rotate the CA. The control plane must be running
    #[command(subcommand)]
    Ca(ca::CaCommand),
    /// Show and rotate the key that encrypts the store. The control plane must be running
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    /// List the EKS, AKS or GKE clusters that a credential can see, as manifests that import them
    Discover(discover::DiscoverFlags),
    /// Copy the objects and placements of another control plane. This one must be running
    #[command(subcommand)]
    Import(import::ImportCommand),
    /// Back up the embedded store to a file, whether or not the control plane is running
    Backup(backup::BackupFlags),
    /// Restore a backup into an empty data directory
    Restore(restore::RestoreFlags),
    /// Copy the store from the data directory into etcd, or back. Stop all control planes first
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    /// Print the completion script for a shell
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print the version
    Version,
}

impl Cli {
    /// Parses the arguments of the program, or of the kubectl plugin.
    pub(crate) fn of_process() -> Self {
        let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        if program.file_name().is_none_or(|name| name != PLUGIN) {
            return Self::parse();
        }
        let plugin = Command::augment_subcommands(clap::Command::new(PLUGIN))
            .bin_name("kubectl evenkeel")
            .about("Reads and operates an Evenkeel fleet, with the current context of kubectl.")
            .version(env!("CARGO_PKG_VERSION"))
            .subcommand_required(true)
            .arg_required_else_help(true)
            .mut_subcommand("serve", |serve| serve.hide(true));
        let command =
            Command::from_arg_matches(&plugin.get_matches()).unwrap_or_else(|error| error.exit());
        Self {
            command: Some(command),
            ..Self::parse_from([PLUGIN])
        }
    }
}

/// The data directory of a control plane, which holds its store and `admin.kubeconfig`.
#[derive(Clone, Debug, Args)]
pub struct DataDir {
    /// The control plane's data directory
    #[arg(long, env = "EVENKEEL_DATA_DIR", value_name = "DIR")]
    pub data_dir: PathBuf,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_flag_of_every_command_has_a_variable() {
        let mut commands = vec![Cli::command()];
        while let Some(command) = commands.pop() {
            for flag in command.get_arguments().filter(|flag| !flag.is_positional()) {
                assert!(flag.get_env().is_some(), "{command} {}", flag.get_id());
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn every_serve_flag_has_a_matching_variable_and_config_key() {
        for argument in Cli::command().get_arguments() {
            let Some(long) = argument.get_long() else {
                continue;
            };
            let variable = format!("EVENKEEL_{}", long.replace('-', "_").to_uppercase());
            let known = argument.get_env().and_then(|name| name.to_str());
            assert_eq!(known, Some(variable.as_str()));
            if long == "config" {
                continue;
            }
            // An unknown key is reported as unknown. A known key is reported only as having the wrong type.
            let error = serde_saphyr::from_str::<ServeFlags>(&format!("{long}: {{}}\n"))
                .expect_err("no flag accepts a map");
            let error = error.to_string();
            assert!(!error.contains("unknown field"), "{long}: {error}");
        }
    }
}
