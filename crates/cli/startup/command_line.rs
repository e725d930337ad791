//! Lists the commands. The module `commands` has their arguments, and implements them.

use clap::{Parser, Subcommand};

use crate::args::Globals;
use crate::commands::access::AccessArgs;
use crate::commands::admin::AdminCommand;
use crate::commands::backup::BackupArgs;
use crate::commands::bench::BenchArgs;
use crate::commands::bucket::BucketArgs;
use crate::commands::check::CheckArgs;
use crate::commands::completions::CompletionsArgs;
use crate::commands::config::ConfigCommand;
use crate::commands::conform::ConformArgs;
use crate::commands::context::ContextArgs;
use crate::commands::demo::{DemoArgs, DemoWorkerArgs};
use crate::commands::dev::DevArgs;
use crate::commands::drill::DrillArgs;
use crate::commands::elect::ElectArgs;
use crate::commands::explain::ExplainArgs;
use crate::commands::fence::FenceArgs;
use crate::commands::history::HistoryArgs;
use crate::commands::incidents::IncidentsArgs;
use crate::commands::init::InitArgs;
use crate::commands::jobs::JobsArgs;
use crate::commands::key::KeyCommand;
use crate::commands::lock::LockArgs;
use crate::commands::locks::LocksArgs;
use crate::commands::man::ManArgs;
use crate::commands::restore::RestoreArgs;
use crate::commands::serve::ServeArgs;
use crate::commands::sessions::SessionsArgs;
use crate::commands::shards::ShardsArgs;
use crate::commands::status::StatusArgs;
use crate::commands::top::TopArgs;
use crate::commands::watch::WatchArgs;
use crate::commands::who::WhoArgs;
use crate::commands::why::WhyArgs;
use crate::help::{self, topics};
use crate::running::child::ExecChildArgs;

/// A distributed lock service with fencing tokens
#[derive(Debug, Parser)]
#[command(
    name = "palisade",
    version = env!("BUILD_VERSION"),
    max_term_width = help::WIDTH,
    arg_required_else_help = true,
    after_help = "New to Palisade? Start with docs/quickstart.md.\n\n\
                  Topics: palisade help fencing | exit-codes | environment | lost-quorum"
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) globals: Globals,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a cluster node
    Serve(ServeArgs),
    /// Create a cluster on new nodes, empty or from backups
    Init(InitArgs),
    /// Create or rotate the cluster key
    #[command(subcommand)]
    Key(KeyCommand),
    /// Start a three-node test cluster in this process
    Dev(DevArgs),
    /// Show how fencing stops a frozen holder from corrupting data
    Demo(DemoArgs),
    /// Run a command while holding one or more locks
    Lock(LockArgs),
    /// Run a command as the elected leader, or show the current leader
    Elect(ElectArgs),
    /// Distribute shards across machines and run a command for each
    Shards(ShardsArgs),
    /// Fence PostgreSQL tables, or print a store's fencing SQL or Lua
    Fence(FenceArgs),
    /// Show or clean up the runs that lock --publish writes to S3
    Bucket(BucketArgs),
    /// Verify by RPC that a holder's sequencer is still current
    Check(CheckArgs),
    /// Show cluster and node health
    Status(StatusArgs),
    /// Diagnose cluster and host problems, and suggest fixes
    #[command(after_help = crate::commands::doctor::HELP)]
    Doctor,
    /// List locks
    Locks(LocksArgs),
    /// List jobs, with failed and late ones first
    Jobs(JobsArgs),
    /// Show a lock's holder, wait queue and previous holder
    Who(WhoArgs),
    /// Explain why a lock is unavailable
    Why(WhyArgs),
    /// Print lock events as they happen
    Watch(WatchArgs),
    /// List a lock's previous holders
    History(HistoryArgs),
    /// List locks that were lost instead of released
    Incidents(IncidentsArgs),
    /// List sessions
    Sessions(SessionsArgs),
    /// Show a live view of the cluster and its busiest locks
    Top(TopArgs),
    /// Show the current settings and their sources
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Create, select and show contexts (connection settings)
    Context(ContextArgs),
    /// Generate man pages
    Man(ManArgs),
    /// Generate a shell completion script
    Completions(CompletionsArgs),
    /// Explain an error name or exit code
    Explain(ExplainArgs),
    /// Benchmark throughput and latency, and verify the grants
    Bench(BenchArgs),
    /// Test whether a service rejects stale and forged tokens
    Conform(ConformArgs),
    /// Freeze a command and check that its late write is rejected
    Drill(DrillArgs),
    /// Manage principals, access tokens and permissions
    Access(AccessArgs),
    /// Manage locks, sessions, nodes and cluster settings
    #[command(subcommand)]
    Admin(AdminCommand),
    /// Save settings, principals, checkpoints, jobs and history
    Backup(BackupArgs),
    /// Restore a backup into a running cluster
    Restore(RestoreArgs),
    /// What to do if most nodes have lost their disks
    #[command(hide = true, term_width = 0, help_template = "{about}", long_about = topics::LOST_QUORUM)]
    LostQuorum,
    /// What a fencing token is for
    #[command(hide = true, term_width = 0, help_template = "{about}", long_about = topics::FENCING)]
    Fencing,
    /// Exit codes for all commands
    #[command(hide = true, term_width = 0, help_template = "{about}", long_about = topics::EXIT_CODES)]
    ExitCodes,
    /// Environment variables that palisade reads and sets
    #[command(hide = true, term_width = 0, help_template = "{about}", long_about = topics::ENVIRONMENT)]
    Environment,
    /// Run a demo worker
    #[command(hide = true)]
    DemoWorker(DemoWorkerArgs),
    /// Execute a command so that the kernel kills it when its parent dies (used by `palisade lock`)
    #[command(hide = true)]
    ExecChild(ExecChildArgs),
}

impl Command {
    /// Returns whether the command holds locks or runs nodes, so that it can't wait for the reader of its messages.
    pub(crate) fn must_not_block(&self) -> bool {
        let runs_nodes = matches!(self, Self::Serve(_) | Self::Dev(_) | Self::Demo(_) | Self::DemoWorker(_));
        runs_nodes
            || matches!(
                self,
                Self::Lock(_)
                    | Self::Elect(_)
                    | Self::Shards(_)
                    | Self::Drill(_)
                    | Self::Conform(_)
                    | Self::Bench(_)
            )
    }
}
