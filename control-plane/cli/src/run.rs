//! Runs the command of this process.

use std::{error::Error, process::ExitCode};

use clap::CommandFactory as _;
use evenkeel_control_plane_server::{config::ServeFlags, server::process};

use crate::{
    Cli, Command, approve, backup, ca, cordon, discover, doctor, drain, encryption, import,
    kubeconfig, migrate, pause, preflight, recover, reports, restore, revoke, survivability,
    terminal, token, ui, unjoin,
};

type Outcome = Result<ExitCode, Box<dyn Error>>;

/// Parses the arguments and runs their command. It is not `async`, because a future is compiled again in each crate that awaits it.
pub fn run() -> Outcome {
    let cli = Cli::of_process();
    match cli.command {
        None => serve(cli.serve),
        Some(Command::Serve(flags)) => serve(*flags),
        Some(command) => process::runtime()?.block_on(run_command(command)),
    }
}

fn serve(flags: ServeFlags) -> Outcome {
    process::serve(flags)?;
    Ok(ExitCode::SUCCESS)
}

async fn run_command(command: Command) -> Outcome {
    let output = match command {
        Command::Serve(_) => unreachable!("`run` serves"),
        Command::Status(flags) => return Ok(reports::status(&flags).await?.print()?),
        Command::Where(flags) => return Ok(reports::locate(&flags).await?.print()?),
        Command::Why(flags) => return Ok(reports::why(&flags).await?.print()?),
        Command::Diff(flags) => return Ok(reports::diff(&flags).await?.print()?),
        Command::History(flags) => return Ok(reports::history(&flags).await?.print()?),
        Command::Preflight(flags) => return Ok(preflight::run(&flags).await?.print()?),
        Command::Token(command) => token::run(&command).await?,
        Command::Kubeconfig(flags) => kubeconfig::run(&flags).await?,
        Command::Ui(flags) => ui::run(&flags).await?,
        Command::Cordon(flags) => cordon::cordon(&flags).await?,
        Command::Uncordon(flags) => cordon::uncordon(&flags).await?,
        Command::Pause(flags) => pause::pause(&flags).await?,
        Command::Resume(flags) => pause::resume(&flags).await?,
        Command::Confirm(flags) => recover::confirm(&flags).await?,
        Command::DeleteLeftover(flags) => recover::delete_leftover(&flags).await?,
        Command::Drain(flags) => drain::run(&flags).await?,
        Command::Unjoin(flags) => unjoin::run(&flags).await?,
        Command::Approve(flags) => approve::run(&flags, false).await?,
        Command::Reject(flags) => approve::run(&flags, true).await?,
        Command::UpgradeAgents(flags) => crate::upgrade_agents::run(&flags).await?,
        Command::Survivability(flags) => survivability::run(&flags).await?,
        Command::Doctor(flags) => doctor::run(&flags).await?,
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(
                shell,
                &mut Cli::command(),
                "evenkeel-control-plane",
                &mut script,
            );
            String::from_utf8(script)?
        }
        Command::Revoke(flags) => revoke::run(&flags).await?,
        Command::Ca(command) => ca::run(&command).await?,
        Command::Encryption(command) => encryption::run(&command).await?,
        Command::Discover(flags) => discover::run(&flags).await?,
        Command::Import(command) => import::run(&command).await?,
        Command::Backup(flags) => backup::backup(&flags).await?,
        Command::Restore(flags) => restore::run(&flags)?,
        Command::Migrate(command) => migrate::run(&command).await?,
        Command::Version => Cli::command().render_version().trim_end().to_owned(),
    };
    terminal::write(&output)?;
    Ok(ExitCode::SUCCESS)
}
