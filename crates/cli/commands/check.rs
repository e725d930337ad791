//! `palisade check`: asks the cluster whether a sequencer is still current.

use std::io::Read;

use clap::{Args, ValueEnum};
use palisade_core::limits::TOKEN_MAX;
use palisade_proto::convert::common::ended_word;
use palisade_proto::convert::expected::enforce;
use palisade_proto::v1;
use palisade_proto::v1::check_result::State;

use crate::args::Globals;
use crate::cluster::endpoints::connect;
use crate::display::columns;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Output, Tone};
use crate::values::{count, count_in};

/// `palisade check`
#[derive(Debug, Args)]
#[command(after_help = "\
A sequencer is the signed form of a fencing token. `palisade lock` passes it to its command in PALISADE_SEQUENCER.

Exit codes: 0 current, 1 not current, 3 no response in time.")]
pub(crate) struct CheckArgs {
    /// Sequencer to verify, or `-` to read it from stdin
    #[arg(env = "PALISADE_SEQUENCER", hide_env_values = true)]
    pub(crate) sequencer: String,
    /// Require the sequencer to be for this lock
    #[arg(long)]
    pub(crate) lock: Option<String>,
    /// Require this lock mode [default: any]
    #[arg(long, value_enum)]
    mode: Option<ExpectedMode>,
    /// Require this slot [default: any]
    #[arg(long, value_parser = count::<u32>)]
    slot: Option<u32>,
    /// Require one of the first CAPACITY slots [default: any]
    #[arg(long, value_parser = count_in::<u32>(1..=u64::from(u32::MAX)))]
    capacity: Option<u32>,
    /// Require this fencing token [default: any]
    #[arg(long, value_parser = count_in::<u64>(1..=TOKEN_MAX))]
    token: Option<u64>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ExpectedMode {
    Exclusive,
    Shared,
}

/// Maximum number of bytes to read from stdin. A sequencer has about 400, and more if the lock has a long name.
const SEQUENCER_BYTES_MAX: u64 = 16 << 10;

pub(crate) async fn run(globals: &Globals, arguments: &CheckArgs) -> Result<Exit, Failure> {
    let mut sequencer = arguments.sequencer.clone();
    if sequencer == "-" {
        sequencer.clear();
        std::io::stdin().lock().take(SEQUENCER_BYTES_MAX).read_to_string(&mut sequencer)?;
    }
    let mode = match arguments.mode {
        None => v1::Mode::Unspecified,
        Some(ExpectedMode::Exclusive) => v1::Mode::Exclusive,
        Some(ExpectedMode::Shared) => v1::Mode::Shared,
    };
    let item = v1::HttpCheckItem::try_from(v1::CheckSequencerRequest {
        sequencer: sequencer.trim().to_owned(),
        lock: arguments.lock.clone(),
        slot: arguments.slot,
        mode: mode.into(),
        token: arguments.token,
        capacity: arguments.capacity,
    });
    let item =
        item.map_err(|why| Failure::new(Exit::USAGE, anyhow::anyhow!(v1::Error::from(why).message)))?;
    let results = connect(globals).await?.check_all(vec![item.clone().into()]).await?;
    let results = results.into_iter().map(|result| enforce(&item, result)).collect();
    let response = v1::CheckResponse { results };
    let Some(result) = response.results.first() else {
        return Err(Failure::new(Exit::DEFECT, anyhow::anyhow!("the node returned no result")));
    };
    Output::new(globals).print(|output| lines(output, result), &response)?;
    Ok(if result.state() == State::Current { Exit::OK } else { Exit::NO })
}

fn lines(output: Output, result: &v1::CheckResult) -> String {
    let mismatch = format!("The signature is valid, but {}.", result.message);
    let (word, tone, meaning) = match result.state() {
        State::Current => (
            "CURRENT",
            Tone::Good,
            "The sequencer was current during this call, but that can change at any time. The resource must also compare the \
             fencing token atomically with each write.",
        ),
        State::Superseded => (
            "STALE",
            Tone::Bad,
            "The signature is valid, but a later holder has a higher token. Resources that have seen the higher token reject \
             this sequencer.",
        ),
        State::Ended => {
            ("ENDED", Tone::Bad, "The signature is valid, but the lock is no longer held under this token.")
        }
        State::UnknownKey => (
            "UNKNOWN KEY",
            Tone::Doubt,
            "The cluster doesn't know the key that signed this sequencer. The key belongs to another cluster, is too new, or \
             was deleted.",
        ),
        State::InvalidSignature => (
            "INVALID SIGNATURE",
            Tone::Bad,
            "The cluster didn't sign this sequencer. Don't trust its content.",
        ),
        State::WrongLock => ("WRONG LOCK", Tone::Bad, mismatch.as_str()),
        State::NeverGranted => ("NEVER GRANTED", Tone::Bad, "The cluster never granted this token."),
        State::Unspecified => (
            "UNKNOWN",
            Tone::Doubt,
            "The node returned a state that this CLI doesn't recognize. Use a newer version of palisade.",
        ),
    };
    let mut first = output.paint(tone, word);
    // The token is 0 if the signature could not be verified. Then nothing is known about the lock and its holder.
    if result.token > 0 {
        first.push_str(&format!("   {} token {}", result.lock, result.token));
        if result.superseded_by > 0 {
            first.push_str(&format!(" < current {}", result.superseded_by));
        }
        if let Some(reason) = ended_word(result.ended) {
            first.push_str(&format!(", {reason}"));
        }
        if result.in_lock_delay {
            first.push_str(", in lock-delay");
        }
    }
    if !result.key_id.is_empty() {
        first.push_str(&format!("    signing key {}", result.key_id));
    }
    if !result.client.is_empty() {
        first.push_str(&format!(", granted to {}", result.client));
    }
    format!("{}\n{}", columns::hanging(&first), columns::sentence(meaning.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_sequencer_is_shown_with_the_newer_token() {
        let result = v1::CheckResult {
            state: State::Superseded.into(),
            lock: "orders/shard-7".into(),
            token: 33,
            superseded_by: 34,
            ended: v1::EndReason::Expired.into(),
            ..v1::CheckResult::default()
        };
        let text = lines(Output::PLAIN, &result);
        assert!(text.starts_with("STALE   orders/shard-7 token 33 < current 34, expired"), "{text}");
    }
}
