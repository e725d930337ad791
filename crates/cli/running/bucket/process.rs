//! Gets keys from another program: a profile's `credential_process`, or the AWS CLI.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::BucketError;
use super::keys::Keys;
use super::profile::Setting;
use crate::exit::Exit;
use crate::output::span;
use crate::running::child::{Launch, ProcessGroup};

/// The program may wait for a person, who must touch a key or unlock a vault.
const TIMEOUT: Duration = Duration::from_secs(120);
/// After this time, the user learns why nothing happens.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);
/// Maximum number of characters of the program's own message.
const MESSAGE_CHARS_MAX: usize = 300;

pub(super) struct Process {
    /// Invariant: not empty.
    words: Vec<OsString>,
    pub(super) origin: String,
    /// What the user can do after a failure.
    advice: &'static str,
}

impl Process {
    pub(super) fn parse(command: Setting) -> Result<Self, BucketError> {
        let words = shell_words::split(&command.value).ok().filter(|words| !words.is_empty());
        let words = words.ok_or_else(|| command.refuse("isn't a command; check its quotes"))?;
        Ok(Self { words: words.into_iter().map(Into::into).collect(), origin: command.origin, advice: "" })
    }

    /// Asks the AWS CLI, for the sign-ins whose tokens only it can renew. `cause` is the setting that needs this.
    pub(super) fn export(profile: &str, cause: Setting) -> Self {
        let words =
            ["aws", "configure", "export-credentials", "--format=process", &format!("--profile={profile}")];
        let advice = "; this setting needs `aws configure export-credentials` of the AWS CLI 2.9 or newer, and a sign-in";
        Self { words: words.map(Into::into).into(), origin: cause.origin, advice }
    }

    pub(super) async fn run(&self) -> Result<Keys, BucketError> {
        let failed = |how: &dyn std::fmt::Display| {
            BucketError::new(Exit::DENIED, format!("{} {how}{}", self.words[0].display(), self.advice))
        };
        let running = async {
            // Without a guard, the program can ask at the terminal, and an agent that it starts keeps running.
            let mut launch = Launch::new(&self.words, ProcessGroup::Foreground)?;
            launch.command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
            tokio::select! {
                output = launch.output() => output,
                never = self.explain_wait() => never,
            }
        };
        let output = match timeout(TIMEOUT, running).await {
            Ok(output) => output.map_err(|error| failed(&format_args!("could not run: {error}")))?,
            Err(_) => return Err(failed(&format_args!("didn't end within {}", span(TIMEOUT)))),
        };
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            let message = message.trim().lines().last().unwrap_or_default();
            return Err(failed(&format_args!("failed ({}): {message:.MESSAGE_CHARS_MAX$}", output.status)));
        }
        Keys::of_json(&output.stdout)
    }

    async fn explain_wait(&self) -> ! {
        sleep(EXPLAIN_AFTER).await;
        say!("palisade: waiting for {} to give keys, for up to {}", self.origin, span(TIMEOUT));
        std::future::pending().await
    }
}
