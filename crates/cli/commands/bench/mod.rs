//! `palisade bench`: measures a cluster with requests like those of its users, and checks the responses.
//!
//! Each number of tasks gets one `measurement`, in which every `task` runs operations over a connection of the `fleet`. The
//! `tally` accounts for each operation, and `report` prints the tallies. All tasks run on one thread, so they share their state
//! without locks.

mod args;
mod fault;
mod fleet;
mod json;
mod measurement;
mod operator;
mod pace;
mod report;
mod tally;
mod target;
mod task;
mod text;

use tokio::task::LocalSet;

pub(crate) use self::args::BenchArgs;
use self::fleet::Fleet;
use self::operator::Operator;
use self::report::Report;
use self::target::Target;
use crate::args::{Format, Globals};
use crate::cluster::endpoints::check_reachable;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;

pub(crate) async fn run(globals: &Globals, arguments: &BenchArgs) -> Result<Exit, Failure> {
    arguments.validate().map_err(|error| Failure::new(Exit::USAGE, error))?;
    check_reachable(globals).await?;
    let target = Target::read(globals).await?;
    fleet::reserve_files(arguments.connections, target.nodes)?;
    let mut report = Report::new(arguments, target, globals.timeout);
    let mut fleet = Fleet::new(globals)?;
    let mut operator = Operator::new(globals)?;
    let measured = LocalSet::new().run_until(measure_all(&mut report, &mut fleet, &mut operator)).await;
    let measured = measured.map_err(|failure| failure.needing_locks_under("bench/"));
    fleet.shrink(0, &mut operator).await;
    report.sessions = fleet.endings;
    report.interrupted = operator.finish();
    let printed = if report.rows.is_empty() { Ok(()) } else { print(globals, &report) };
    match (measured.and(printed), report.exit()) {
        (Ok(()), exit) => Ok(exit),
        // Nothing may hide a wrong result, not even a closed pipe.
        (Err(failure), Exit::NO) => {
            say!("palisade: {failure}");
            Ok(Exit::NO)
        }
        (Err(failure), _) => Err(failure),
    }
}

async fn measure_all(
    report: &mut Report<'_>,
    fleet: &mut Fleet,
    operator: &mut Operator,
) -> Result<(), Failure> {
    let arguments = report.arguments;
    for &tasks in arguments.task_counts() {
        let connections = arguments.connections_for(tasks);
        fleet.shrink(connections, operator).await;
        fleet.grow(connections, operator).await?;
        if operator.is_interrupted() {
            break;
        }
        report.rows.push(measurement::run(arguments, tasks, fleet, operator).await?);
        if operator.is_interrupted() {
            break;
        }
    }
    if arguments.connections.is_some() && !operator.is_interrupted() {
        report.limits = fleet.near_limits().await;
    }
    Ok(())
}

fn print(globals: &Globals, report: &Report<'_>) -> Result<(), Failure> {
    // The text includes the warnings, but nobody may be reading the JSON.
    if globals.output == Format::Json && !globals.quiet {
        report.warnings().iter().for_each(|warning| say!("palisade: warning: {warning}"));
    }
    Ok(Output::new(globals).report("palisade.bench/1", |_| text::of(report), || json::of(report))?)
}
