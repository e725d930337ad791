//! Simulates TCP between machines. Packets arrive in order and after a random time. A packet that can't pass is sent again and
//! again, and all later ones of its connection wait behind it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;

use super::clock::now;
use super::names::Names;
use crate::sim::dice::Dice;

/// A packet that didn't pass is sent again after this time.
const RETRANSMIT: Duration = Duration::from_millis(200);

/// One direction of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) opened: Duration,
}

/// Returns whether a packet with this number of bytes is lost.
type Loss = Box<dyn Fn(&Route, usize) -> bool + Send>;

/// Returns how much longer each packet takes, and the bytes per second that a connection carries.
type Slowness = Box<dyn Fn(&Route) -> (Duration, Option<u32>) + Send>;

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct Network(pub(super) Arc<Mutex<State>>);

pub(super) struct State {
    dice: Dice,
    /// The machines that have power.
    powered: BTreeSet<String>,
    loss: Loss,
    slowness: Slowness,
    pub(super) names: Names,
    /// Each connection has the end that has opened it, and then the other one.
    pub(super) connections: BTreeMap<u64, [End; 2]>,
    next_connection: u64,
    /// By machine and port.
    pub(super) listeners: BTreeMap<(String, u16), Backlog>,
}

/// The connections that wait until a listener accepts them.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) connections: VecDeque<u64>,
    pub(super) waker: Option<Waker>,
}

pub(super) enum Packet {
    Open { port: u16 },
    Opened,
    Data(Vec<u8>),
    Finished,
    Reset,
}

/// One end of a connection, with the packets that are on their way to it.
pub(super) struct End {
    pub(super) route: Route,
    /// Each packet with its time of arrival.
    arriving: VecDeque<(Duration, Packet)>,
    /// When the last of these packets has left the sender.
    sent_by: Duration,
    pub(super) received: BytesMut,
    /// The bytes in `arriving` and `received`.
    pub(super) unread: usize,
    pub(super) is_open: bool,
    pub(super) is_finished: bool,
    pub(super) is_reset: bool,
    /// Whether a socket has this end.
    is_owned: bool,
    /// The tasks that wait for news at this end, and for room in it.
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

pub(super) fn wake(waker: &mut Option<Waker>) {
    waker.take().into_iter().for_each(Waker::wake);
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            dice: Dice::new(seed, "network"),
            powered: BTreeSet::new(),
            loss: Box::new(|_, _| false),
            slowness: Box::new(|_| (Duration::ZERO, None)),
            names: Names::default(),
            connections: BTreeMap::new(),
            next_connection: 0,
            listeners: BTreeMap::new(),
        })))
    }

    /// Replaces the rule that says which packets are lost.
    pub(crate) fn lose_if(&self, loss: impl Fn(&Route, usize) -> bool + Send + 'static) {
        self.0.lock().loss = Box::new(loss);
    }

    /// Replaces the rule that says how slow each route is.
    pub(crate) fn slow_down(&self, slowness: impl Fn(&Route) -> (Duration, Option<u32>) + Send + 'static) {
        self.0.lock().slowness = Box::new(slowness);
    }

    pub(super) fn power_on(&self, machine: &str) {
        self.0.lock().powered.insert(machine.to_owned());
    }

    pub(super) fn power_off(&self, machine: &str) {
        self.0.lock().powered.remove(machine);
    }

    /// Delivers the packets that are due.
    pub(super) fn deliver(&self, now: Duration) {
        let mut state = self.0.lock();
        let mut due = Vec::new();
        let State { connections, powered, loss, .. } = &mut *state;
        for (id, ends) in connections {
            for (side, end) in ends.iter_mut().enumerate() {
                while let Some((at, packet)) = end.arriving.front_mut().filter(|(at, _)| *at <= now) {
                    let bytes = if let Packet::Data(data) = packet { data.len() } else { 0 };
                    if !powered.contains(&end.route.to) || loss(&end.route, bytes) {
                        *at = now + RETRANSMIT;
                        break;
                    }
                    due.extend(end.arriving.pop_front().map(|(_, packet)| (*id, side, packet)));
                }
            }
        }
        due.into_iter().for_each(|(id, side, packet)| state.receive(id, side, packet));
    }
}

impl State {
    /// Sends the first packet of a connection, and returns its ID.
    pub(super) fn open(&mut self, from: &str, to: &str, port: u16) -> u64 {
        let end = |from: &str, to: &str, is_owned| End {
            route: Route { from: from.to_owned(), to: to.to_owned(), opened: now() },
            arriving: VecDeque::new(),
            sent_by: Duration::ZERO,
            received: BytesMut::new(),
            unread: 0,
            is_open: false,
            is_finished: false,
            is_reset: false,
            is_owned,
            reader: None,
            writer: None,
        };
        self.next_connection += 1;
        self.connections.insert(self.next_connection, [end(to, from, true), end(from, to, false)]);
        self.send(self.next_connection, 0, Packet::Open { port });
        self.next_connection
    }

    /// Sends a packet from the end `side` to the other one.
    pub(super) fn send(&mut self, id: u64, side: usize, packet: Packet) {
        let Some(ends) = self.connections.get_mut(&id) else { return };
        let to = &mut ends[1 - side];
        let bytes = if let Packet::Data(data) = &packet { data.len() } else { 0 };
        let (delay, bytes_per_second) = (self.slowness)(&to.route);
        let sending = bytes_per_second.map(|rate| Duration::from_secs(bytes as u64) / rate);
        to.unread += bytes;
        to.sent_by = sending.map_or(now(), |time| to.sent_by.max(now()) + time);
        to.arriving.push_back((to.sent_by + delay + self.dice.millis(1, 9), packet));
    }

    /// Gives up one end of a connection. Without power, its machine can't tell the other end.
    pub(super) fn close(&mut self, id: u64, side: usize) {
        let Some(ends) = self.connections.get_mut(&id) else { return };
        ends[side].is_owned = false;
        let has_power = self.powered.contains(&ends[side].route.to);
        if !ends[1 - side].is_owned {
            self.connections.remove(&id);
        } else if has_power {
            self.send(id, side, Packet::Finished);
        }
    }

    fn receive(&mut self, id: u64, side: usize, packet: Packet) {
        let Some(ends) = self.connections.get_mut(&id) else { return };
        let end = &mut ends[side];
        wake(&mut end.reader);
        match packet {
            Packet::Open { port } => {
                let Some(backlog) = self.listeners.get_mut(&(end.route.to.clone(), port)) else {
                    return self.send(id, side, Packet::Reset);
                };
                end.is_owned = true;
                backlog.connections.push_back(id);
                wake(&mut backlog.waker);
                self.send(id, side, Packet::Opened);
            }
            Packet::Opened => end.is_open = true,
            Packet::Data(data) if end.is_owned => end.received.extend_from_slice(&data),
            Packet::Data(_) => self.send(id, side, Packet::Reset),
            Packet::Finished => end.is_finished = true,
            Packet::Reset => {
                end.is_reset = true;
                wake(&mut ends[1 - side].writer);
            }
        }
    }
}
