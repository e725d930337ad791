//! Checks that the simulated machines really have the faults on which the runs rely.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use palisade_host::{Clock, Disk};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use super::{Interruption, Network, Sim, SimClock, SimDisk, Stop, now};
use crate::sim::dice::Dice;

fn run_until(sim: &mut Sim, millis: u64) {
    while sim.elapsed() < Duration::from_millis(millis) {
        sim.step().expect("no process fails");
    }
}

#[test]
fn timers_drift_with_the_clock_and_stop_while_frozen() {
    let (mut sim, wakeups) = (Sim::new(1, Network::new(1)), Arc::new(Mutex::new(Vec::new())));
    let seen = wakeups.clone();
    sim.start_server("a", 2.0, async move {
        let start = SimClock::default().now();
        loop {
            sleep(Duration::from_secs(1)).await;
            seen.lock().push((now().as_millis(), SimClock::default().now().since(start).as_millis()));
        }
    });
    run_until(&mut sim, 700);
    sim.set_frozen("a", true);
    run_until(&mut sim, 3_000);
    sim.set_frozen("a", false);
    run_until(&mut sim, 3_600);
    assert_eq!(*wakeups.lock(), [(500, 1_000), (3_000, 6_000), (3_500, 7_000)]);
}

#[test]
fn a_kill_closes_connections_but_a_power_failure_is_silent() {
    for (how, ends) in [(Stop::Kill, true), (Stop::PowerFailure, false)] {
        let network = Network::new(1);
        let (mut sim, server, client) = (Sim::new(1, network.clone()), network.of("a"), network.of("b"));
        sim.start_server("a", 1.0, async move {
            let (mut stream, _) = server.listen("0.0.0.0:1").await?.accept().await?;
            stream.write_all(b"hello").await?;
            std::future::pending().await
        });
        sim.start_client("b", 1.0, async move {
            let mut text = String::new();
            client.connect("a:1").await?.read_to_string(&mut text).await?;
            assert_eq!(text, "hello");
            Ok(())
        });
        run_until(&mut sim, 100);
        sim.stop("a", how);
        run_until(&mut sim, 5_000);
        assert_eq!(sim.step(), Ok(ends), "{how:?}");
    }
}

/// Returns a disk with the synced file `/a`, which has two sectors of ones.
fn disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(Dice::new(seed, "disk"), Duration::ZERO);
    let written = disk.create(Path::new("/a")).and_then(|file| file.write_durably(&[1; 1_024], 0));
    written.and_then(|()| disk.sync_dir(Path::new("/"))).expect("the disk works");
    disk
}

#[test]
fn a_power_failure_keeps_any_part_of_what_was_not_synced() {
    let outcomes = |how| -> BTreeSet<(bool, u8, u8)> {
        let outcome = |seed| {
            let (disk, a, b) = (disk(seed), Path::new("/a"), Path::new("/b"));
            disk.open(a)
                .and_then(|file| file.write_at(&[2; 1_024], 0))
                .and_then(|()| disk.rename(a, b))
                .expect("the disk works");
            disk.restart(how);
            let bytes = disk.read(a).or_else(|_| disk.read(b)).expect("the file has one of its names");
            (disk.read(b).is_ok(), bytes[0], bytes[512])
        };
        (0..200).map(outcome).collect()
    };
    assert_eq!(outcomes(Stop::PowerFailure).len(), 8);
    assert_eq!(outcomes(Stop::Kill), BTreeSet::from([(true, 2, 2)]));
}

#[test]
fn a_disk_fills_up_flips_one_bit_and_stops_at_its_plan() {
    let (disk, path) = (disk(1), Path::new("/snap.tmp"));
    disk.flip_bit().expect("there is data");
    let bytes = disk.read(Path::new("/a")).expect("the file exists");
    assert_eq!(bytes.iter().map(|byte| (byte ^ 1).count_ones()).sum::<u32>(), 1);

    disk.set_full(true);
    let file = disk.create(path).expect("an empty file fits");
    assert_eq!(file.write_at(&[1], 0).map_err(|error| error.kind()), Err(ErrorKind::StorageFull));

    disk.plan(Some(Interruption::Stop(Stop::Kill)));
    let results: Vec<bool> = (0..10).map(|_| file.sync_data().is_ok()).collect();
    assert!(results.is_sorted_by(|earlier, later| earlier >= later) && !results[8], "{results:?}");
}
