//! Starts a job with the environment of its lock and its claims, and waits for its end.

use std::io;

use super::Claims;
use crate::running::child::{
    self, CommandFiles, Ended, ExposedLock, Group, Hold, Launch, LockEnv, Program, Signals, Terminal,
};

/// A job that has started. Dropping it kills its processes.
pub(crate) struct Running {
    pub(crate) group: Group,
    pub(crate) exposed: ExposedLock,
}

/// Starts a job. `adjust` can change its standard streams, and add variables.
///
/// Call this on the main thread, because the job is killed when the calling thread ends.
pub(crate) async fn start(
    program: &Program<'_>,
    mut environment: LockEnv,
    claims: &Claims<'_>,
    files: &CommandFiles,
    adjust: impl FnOnce(&mut Launch),
) -> io::Result<Running> {
    environment.optional.extend(files.environment());
    environment.optional.extend(claims.variables.iter().cloned());
    let mut exposed = ExposedLock::new(environment)?;
    let mut launch = Launch::new(program.command, program.process_group)?;
    adjust(&mut launch);
    Ok(Running { group: child::spawn(launch, &mut exposed).await?, exposed })
}

impl Running {
    /// Waits until all processes that must end have ended. `child/mod.rs` has the cases.
    pub(crate) async fn watch(
        self,
        program: &Program<'_>,
        signals: &mut Signals,
        terminal: Option<Terminal>,
        hold: Hold<impl Future<Output = String>, impl Fn() -> bool, impl Future<Output = ()>>,
    ) -> io::Result<Ended> {
        child::watch(self.group, program, Some(self.exposed), signals, terminal, hold).await
    }
}
