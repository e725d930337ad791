//! `palisade check`: asks the cluster whether a sequencer is still current.

use std::path::Path;

use anyhow::Context;
use clap::{Args, ValueEnum};
use palisade_core::limits::TOKEN_MAX;
use palisade_core::sequencer_text;
use palisade_host::input::read_text_from;
use palisade_proto::convert::common::ended_word;
use palisade_proto::v1;
use palisade_proto::v1::check_result::State;

use crate::args::Globals;
use crate::args::values::{count, count_in};
use crate::cluster::endpoints::connect;
use crate::display::columns;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, Tone};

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

pub(crate) async fn run(globals: &Globals, arguments: &CheckArgs) -> Result<Exit, Failure> {
    let mut text = arguments.sequencer.clone();
    if text == "-" {
        text = read_text_from(std::io::stdin().lock()).context("could not read the sequencer from stdin")?;
    }
    let sequencer = text.trim().trim_start_matches('\u{feff}').trim_start();
    let mode = match arguments.mode {
        None => v1::Mode::Unspecified,
        Some(ExpectedMode::Exclusive) => v1::Mode::Exclusive,
        Some(ExpectedMode::Shared) => v1::Mode::Shared,
    };
    let item = v1::CheckItem::try_from(v1::CheckSequencerRequest {
        sequencer: sequencer.to_owned(),
        lock: arguments.lock.clone(),
        slot: arguments.slot,
        mode: mode.into(),
        token: arguments.token,
        capacity: arguments.capacity,
    });
    let item =
        item.map_err(|why| Failure::new(Exit::USAGE, anyhow::anyhow!(v1::Error::from(why).message)))?;
    let results = connect(globals).await?.check_all(vec![item]).await?;
    let response = v1::CheckResponse { results };
    let Some(result) = response.results.first() else {
        return Err(Failure::new(Exit::DEFECT, anyhow::anyhow!("the node returned no result")));
    };
    Output::new(globals).print(|output| lines(output, result, sequencer), &response)?;
    Ok(if result.state() == State::Current { Exit::OK } else { Exit::NO })
}

/// Says what the text is if it doesn't have the form of a sequencer.
fn malformed(text: &str) -> Option<String> {
    let why = sequencer_text::parse(text).err()?;
    let has_sequencer = |part: &str| sequencer_text::parse(part).is_ok();
    let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter));
    Some(if text.is_empty() {
        "The argument or the input is empty. PALISADE_SEQUENCER is only set for the command of `palisade lock`, so put it in single quotes \
         there, as in: palisade lock orders -- sh -c 'palisade check \"$PALISADE_SEQUENCER\"'"
            .to_owned()
    } else if text.bytes().all(|byte| byte.is_ascii_digit()) {
        "This looks like a fencing token. Pass its signed form, which `palisade lock` puts into PALISADE_SEQUENCER.".to_owned()
    } else if Path::new(text).is_file() {
        format!(
            "This is the name of a file. To check its content, run: palisade check - < {}",
            shell_words::quote(text)
        )
    } else if words.any(has_sequencer) {
        "This contains a sequencer, but also other text, such as quotes or a header name. Pass only the sequencer.".to_owned()
    } else if text.starts_with("eyJ") {
        format!(
            "This begins like a sequencer, but {why}. Check that it wasn't cut off or wrapped when it was copied."
        )
    } else {
        format!(
            "This is not a sequencer: {why}. A sequencer begins with eyJ, and `palisade lock` puts it into \
             PALISADE_SEQUENCER. To name the expected lock, use --lock."
        )
    })
}

fn lines(output: Output, result: &v1::CheckResult, sequencer: &str) -> String {
    let malformed = malformed(sequencer);
    let why = result.message.trim_start_matches("invalid sequencer: ");
    let forged = format!("This isn't a sequencer of this cluster: {why}. Don't trust its content.");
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
        State::InvalidSignature => match &malformed {
            Some(explanation) => ("MALFORMED", Tone::Bad, explanation.as_str()),
            None => ("INVALID SIGNATURE", Tone::Bad, forged.as_str()),
        },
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
        let text = lines(Output::PLAIN, &result, "");
        assert!(text.starts_with("STALE   orders/shard-7 token 33 < current 34, expired"), "{text}");
    }
}
