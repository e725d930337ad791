//! `palisade locks`: locks that are held, waited for or in lock-delay.

use clap::Args;
use palisade_proto::v1;

use crate::args::Globals;
use crate::cluster::client;
use crate::display::columns::Columns;
use crate::display::repeat::{RepeatArgs, repeat};
use crate::display::view;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// `palisade locks`
#[derive(Debug, Args)]
pub(crate) struct LocksArgs {
    /// Show only locks with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Maximum number of locks to list (1 to 1000)
    #[arg(long, default_value_t = 1_000, value_parser = crate::args::values::count::<u32>)]
    pub(crate) limit: u32,
    /// Show only locks whose names sort after NAME, to get the next page
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub(crate) after: String,
    #[command(flatten)]
    pub(crate) repeat: RepeatArgs,
}

const COLUMNS: Columns = Columns {
    header: &["LOCK", "MODE", "TOKEN", "HOLDER", "HELD", "LEASE", "QUEUE"],
    names: &["LOCK", "HOLDER"],
    optional: &["LEASE", "HELD", "QUEUE", "MODE"],
};

pub(crate) async fn run(globals: &Globals, arguments: &LocksArgs) -> Result<Exit, Failure> {
    let client = client(globals)?;
    repeat(globals, &arguments.repeat, async |output| {
        let list = client.list_locks(&arguments.prefix, arguments.limit, &arguments.after).await?;
        output.print(|_| lines(&list), &list)?;
        Ok(Exit::OK)
    })
    .await
}

fn lines(list: &v1::ListLocksResponse) -> String {
    let mut text = COLUMNS.table(list.locks.iter().flat_map(view::rows));
    if list.more
        && let Some(last) = list.locks.last()
    {
        text.push_str(&format!("\nnext page: --after {}", crate::display::names::shown(&last.name)));
    }
    text
}
