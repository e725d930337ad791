//! Tests of restoring a backup (docs/operate/backup.md).
//!
//! Most tests take a backup of the cluster `old`, and restore it into the cluster `new`, which was bootstrapped later.
//! The field `changed` of an item is its version: the token base plus the index of the entry that last changed it.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use super::access::{caller, credential, rights};
use super::set_checkpoint::{checkpoint, inherited, save_checkpoint};
use super::test_table::{TestTable, lock, payload};
use crate::command::{
    AccessChange, BackupItem, Command, Envelope, ItemValue, NewLimits, Restore, SetDelayRule, SetLimits,
};
use crate::ids::{LockPrefix, LogIndex, Millis, NodeId, Principal, Slot, WallTime};
use crate::limits::{Limits, REMOVALS_MAX};
use crate::lock::DelayRule;
use crate::payload::Checkpoint;
use crate::reply::RestoreResult::{self, NewerKept, Refused, Restored, Unchanged};
use crate::reply::{BadArgument, EndReason, LimitName, Refusal, Reply};
use crate::token::{Token, TokenBase};

const REVOKE: AccessChange = AccessChange::Revoke { end_sessions: false };

/// Creates a cluster with the token base `number * 1000`. A higher number stands for a later bootstrap.
pub(super) fn incarnation(number: u64) -> TestTable {
    TestTable::bootstrapped_at(0, TokenBase::new(number * 1_000).unwrap(), Limits::default())
}

/// Returns a change that issues a new access token. The previous one stays valid for `overlap` milliseconds.
fn renew(request_id: u64, overlap: u64) -> AccessChange {
    AccessChange::Renew { credential: credential(request_id), overlap: Millis(overlap) }
}

/// Returns a command that allows lock-delays of up to `most` milliseconds. `None` removes the rule.
fn rule(prefix: &str, most: Option<u64>) -> SetDelayRule {
    let rule = most.map(|most| DelayRule { least: Millis(0), most: Millis(most), fenced_by: Vec::new() });
    SetDelayRule { prefix: LockPrefix::new(prefix).unwrap(), rule }
}

/// Returns a backup item with a checkpoint of this size. Its version is very old, and its token is higher than all
/// tokens of the test clusters.
fn checkpoint_item(name: &str, owner: &str, bytes: usize) -> BackupItem {
    let (token, owner) = (Token::new(1 << 50).unwrap(), Principal::new(owner).unwrap());
    let checkpoint = Checkpoint { token, data: payload(&"x".repeat(bytes)), owner };
    BackupItem { changed: 1, value: ItemValue::Checkpoint(lock(name), Slot(0), Some(checkpoint)) }
}

fn limit_reached(limit: LimitName, max: u64) -> RestoreResult {
    Refused(Refusal::LimitReached { limit, max })
}

impl TestTable {
    /// Returns all items that somebody has changed.
    fn backup(&self) -> Vec<BackupItem> {
        self.table.backup_items(None, 100).into_iter().filter(|item| item.changed > 0).collect()
    }

    pub(super) fn restore(&mut self, items: &[BackupItem]) -> Vec<RestoreResult> {
        match self.apply(Command::Restore(Restore { items: items.to_vec(), by: Principal::root() })) {
            Reply::Restored(results) => results,
            other => panic!("{other:?}"),
        }
    }

    /// Saves a checkpoint in a new session, closes the session, and returns the token of the hold. An empty text
    /// deletes the checkpoint.
    pub(super) fn save(&mut self, name: &str, text: &str) -> Token {
        let session = self.open("a");
        let token = self.hold(session, 1, name);
        save_checkpoint(self, session, name, token, text);
        self.close(session);
        token
    }
}

#[test]
fn restore_brings_back_each_item_once() {
    let (mut old, mut new) = (incarnation(1), incarnation(2));
    let limits = Limits { sessions_max: 77, ..Limits::default() };
    old.apply(Command::SetLimits(SetLimits { limits, history: old.table.history().sizes() }));
    old.apply(Command::SetDelayRule(rule("l", Some(20_000))));
    let (token, worker) = (old.save("l", "row 7"), old.add_principal("worker", &["acquire *"]));
    assert_eq!(new.accepts([&worker]), [false]);
    assert_eq!(new.restore(&old.backup()), vec![Restored; 4]);
    assert_eq!(new.restore(&old.backup()), vec![Unchanged; 4]);
    assert_eq!((&new.backup()[..3], new.accepts([&worker])), (&old.backup()[..3], [true]));
    let previous = inherited(&mut new, "l").unwrap();
    assert_eq!((&previous.checkpoint, previous.checkpoint_token), (&payload("row 7"), Some(token)));
    assert_eq!(previous.ended, EndReason::Forgotten);
}

#[test]
fn restore_keeps_access_changes_of_the_running_cluster() {
    let disallow = AccessChange::Update {
        allow: Vec::new(),
        disallow: rights(&["admin"]),
        limits: NewLimits::default(),
    };
    for change in [REVOKE, AccessChange::Remove, renew(2, 0), disallow] {
        let (mut old, mut new) = (incarnation(1), incarnation(2));
        let worker = old.add_principal("worker", &["admin"]);
        let mut backup = old.backup();
        new.restore(&backup);
        // An edited item with the highest possible version must not undo the change either.
        backup.push(BackupItem { changed: u64::MAX, ..backup[0].clone() });
        for test in [&mut old, &mut new] {
            test.change_access("worker", change.clone());
            assert_eq!(test.restore(&backup), [NewerKept, NewerKept]);
            assert!(test.open_as(&worker).is_err());
        }
    }
}

#[test]
fn newer_backup_wins_in_either_order() {
    let mut old = incarnation(1);
    let (revoked, removed) = (old.add_principal("revoked", &[]), old.add_principal("removed", &[]));
    old.apply(Command::SetDelayRule(rule("m", Some(1))));
    let a = old.open("a");
    let token = old.hold(a, 1, "l");
    save_checkpoint(&mut old, a, "l", token, "row 1");
    let first = old.backup();
    save_checkpoint(&mut old, a, "l", token, "row 2");
    old.change_access("revoked", REVOKE);
    old.change_access("removed", AccessChange::Remove);
    old.apply(Command::SetDelayRule(rule("m", None)));
    let second = old.backup();
    for backups in [[&first[..], &second], [&second, &first]] {
        let mut new = incarnation(2);
        new.restore(&backups.concat());
        assert_eq!((&new.backup(), new.accepts([&revoked, &removed])), (&second, [false, false]));
    }
}

#[test]
fn restored_revocation_ends_waits_and_removal_ends_sessions() {
    let (mut old, mut new) = (incarnation(1), incarnation(2));
    let worker = old.add_principal("worker", &["acquire *"]);
    new.restore(&old.backup());
    let (a, b) = (new.open("a"), new.open_as(&worker).unwrap());
    new.hold(a, 1, "l");
    new.wait(b, 1, "l");
    for (change, sessions) in [(REVOKE, 2), (AccessChange::Remove, 1)] {
        old.change_access("worker", change);
        new.restore(&old.backup());
        assert_eq!((new.table.counts().waiting, new.table.session_count()), (0, sessions));
    }
}

/// The backup was taken during an overlap, while the first access token was still valid. Restoring it again must not
/// revive that access token. But the end of the overlap doesn't count as a change that would block a newer backup.
#[test]
fn ended_overlap_stays_ended_and_allows_a_newer_backup() {
    let (mut old, mut new) = (incarnation(1), incarnation(2));
    let first = old.add_principal("worker", &[]);
    old.change_access("worker", renew(2, 60_000));
    new.restore(&old.backup());
    assert_eq!(new.accepts([&first]), [true]);
    new.change_access("worker", AccessChange::EndOverlap { generation: first.generation.unwrap() });
    assert_eq!((new.restore(&old.backup()), new.accepts([&first])), (vec![Unchanged], [false]));
    old.change_access("worker", REVOKE);
    assert_eq!(new.restore(&old.backup()), [Restored]);
}

/// An edited backup could name any generation. The table ignores an access token with a generation above its token
/// base. It also forgets restored request IDs, so a renewal with the same ID (1) issues a new generation.
#[test]
fn admin_cannot_get_an_access_token_of_a_chosen_generation() {
    let (mut old, mut new, mut future) = (incarnation(1), incarnation(2), incarnation(3));
    old.add_principal("worker", &[]);
    let forged = future.add_principal("forged", &[]);
    new.restore(&[old.backup(), future.backup()].concat());
    assert_eq!(new.accepts([&forged]), [false]);
    assert_eq!(new.change_access("worker", renew(1, 0)), Reply::Issued { generation: 2_000 + new.index });
}

#[test]
fn principals_need_an_admin_of_a_secure_cluster() {
    let (mut old, mut new) = (incarnation(1), incarnation(2));
    old.add_principal("boss", &["admin"]);
    let restore = Command::Restore(Restore { items: old.backup(), by: Principal::anonymous() });
    let worker = new.add_principal("worker", &["acquire *", "break *", "fence *"]);
    assert!(matches!(new.apply_from(Some(worker), restore.clone()), Reply::Refused(Refusal::Denied(_))));
    let refused = Refused(Refusal::BadArgument(BadArgument::Insecure));
    assert_eq!(new.apply_from(Some(caller("anonymous", None)), restore), Reply::Restored(vec![refused]));
}

#[test]
fn saved_or_deleted_checkpoint_wins_over_a_backup() {
    let mut test = incarnation(2);
    test.save("l", "new");
    test.save("m", "");
    // n gets a holder, but that holder saves no checkpoint.
    inherited(&mut test, "n");
    let backup = ["l", "m", "n"].map(|name| checkpoint_item(name, "root", 1));
    assert_eq!(test.restore(&backup), [NewerKept, NewerKept, Restored]);
    // The item had a very high token. The restore has capped it, so the next holder still gets a higher one.
    assert!(checkpoint(&test, "n").unwrap().token < test.save("n", "new"));
}

/// Restored checkpoints count against the limits: 100 bytes in total, half of that for `worker`, and 2 remembered slots.
/// An item that doesn't fit is refused, so no other checkpoint is deleted to make room.
#[test]
fn restored_checkpoints_count_and_push_out_no_others() {
    let mut test = incarnation(2);
    test.change_limits(|limits| (limits.checkpoint_bytes_max, limits.slot_memories_max) = (100, 2));
    let worker = test.add_principal("worker", &[]).principal;
    for (item, result) in [
        (checkpoint_item("l", "worker", 51), limit_reached(LimitName::PrincipalCheckpointBytes, 50)),
        (checkpoint_item("l", "worker", 50), Restored),
        (checkpoint_item("m", "root", 51), limit_reached(LimitName::CheckpointBytes, 100)),
        (checkpoint_item("m", "root", 1), Restored),
        (checkpoint_item("n", "root", 1), limit_reached(LimitName::SlotMemories, 2)),
    ] {
        assert_eq!(test.restore(&[item]), [result]);
    }
    assert_eq!((test.table.usage_of(&worker).bytes, test.table.checkpoint_bytes()), (50, 51));
}

#[test]
fn invalid_items_and_items_beyond_a_limit_are_refused() {
    let mut test = incarnation(2);
    test.change_limits(|limits| (limits.principals_max, limits.delay_rules_max) = (1, 0));
    let worker = test.add_principal("worker", &[]).principal;
    let (account, before) = (test.table.accounts().get(&worker).cloned(), test.backup());
    let (limits, history) = (Limits { locks_max: 0, ..Limits::default() }, test.table.history().sizes());
    let bad = |what| Refused(Refusal::BadArgument(what));
    for (value, result) in [
        (ItemValue::Settings(SetLimits { limits, history }), bad(BadArgument::Limits)),
        (ItemValue::DelayRule(rule("l", Some(60_001))), bad(BadArgument::DelayRule)),
        (ItemValue::DelayRule(rule("l", Some(1))), limit_reached(LimitName::DelayRules, 0)),
        (ItemValue::Checkpoint(lock("l"), Slot(u32::MAX), None), bad(BadArgument::Capacity)),
        (ItemValue::Principal(Principal::root(), None), bad(BadArgument::BuiltInPrincipal)),
        (
            ItemValue::Principal(Principal::new("b").unwrap(), account),
            limit_reached(LimitName::Principals, 1),
        ),
    ] {
        assert_eq!(test.restore(&[BackupItem { changed: 1, value }]), [result]);
    }
    assert_eq!(test.backup(), before);
}

/// The table remembers only `REMOVALS_MAX` removals. After that many later ones, it has forgotten that `worker` was
/// removed. It then refuses all unknown principals and rules, so the backup can't bring `worker` back.
#[test]
fn forgotten_removal_is_not_undone() {
    let mut test = incarnation(1);
    test.add_principal("worker", &[]);
    let restore = Restore { items: test.backup(), by: Principal::root() };
    test.change_access("worker", AccessChange::Remove);
    // Bypass `TestTable`. It compares two whole tables after each entry, which is too slow for so many entries.
    let mut table = test.table;
    let mut apply = |command| {
        let envelope = Envelope { wall: WallTime(0), node: NodeId(1), command, caller: None };
        table.apply(LogIndex(table.header().applied.0 + 1), &envelope).reply
    };
    for number in 0..REMOVALS_MAX {
        apply(Command::SetDelayRule(rule(&number.to_string(), None)));
    }
    let refused = limit_reached(LimitName::Removals, REMOVALS_MAX as u64);
    assert_eq!(apply(Command::Restore(restore)), Reply::Restored(vec![refused]));
    assert_eq!(table.backup_items(None, usize::MAX).len(), REMOVALS_MAX + 1);
}

#[test]
fn backups_of_a_cluster_with_higher_tokens_keep_their_order() {
    let (mut standby, mut source) = (incarnation(1), incarnation(2));
    source.add_principal("worker", &[]);
    let first = source.backup();
    source.change_access("worker", AccessChange::Remove);
    let items = [first.clone(), source.backup(), source.backup(), first].concat();
    assert_eq!(standby.restore(&items), [Restored, Restored, Unchanged, NewerKept]);
    // The version of a restored item is capped at the token base of the restoring cluster.
    assert_eq!(standby.backup()[0].changed, 1_000);
}

/// The table remembers 2 slots: `l`, whose checkpoint a holder has deleted, and `m`. The backup first tries to make the
/// table forget `l`, with a lower limit and then with a third slot. If that worked, the last item would bring back the
/// deleted checkpoint.
#[test]
fn in_version_1_restore_drops_no_slot_that_a_holder_has_changed() {
    let mut test = incarnation(2).in_version(1);
    test.change_limits(|limits| limits.slot_memories_max = 2);
    test.save("l", "");
    test.save("m", "new");
    let limits = Limits { slot_memories_max: 1, ..Limits::default() };
    let value = ItemValue::Settings(SetLimits { limits, history: test.table.history().sizes() });
    let items =
        [BackupItem { changed: 1, value }, checkpoint_item("a", "root", 1), checkpoint_item("l", "root", 1)];
    let refused = Refused(Refusal::BadArgument(BadArgument::DropsCheckpoints));
    assert_eq!(test.restore(&items), [refused, limit_reached(LimitName::SlotMemories, 2), NewerKept]);
}

/// Holders have deleted the checkpoints of `l` and `m`. Neither a lower limit nor a third deleted checkpoint may make the table
/// forget that.
#[test]
fn restore_drops_no_slot_whose_checkpoint_a_holder_has_deleted() {
    let mut test = incarnation(2);
    test.change_limits(|limits| limits.slot_memories_max = 2);
    test.save("l", "");
    test.save("m", "");
    let limits = Limits { slot_memories_max: 1, ..Limits::default() };
    let value = ItemValue::Settings(SetLimits { limits, history: test.table.history().sizes() });
    let [deleted, new, old] =
        [("a", 0), ("b", 1), ("l", 1)].map(|(name, size)| checkpoint_item(name, "root", size));
    let results = test.restore(&[BackupItem { changed: 1, value }, deleted, new, old]);
    let refused = Refused(Refusal::BadArgument(BadArgument::DropsCheckpoints));
    assert_eq!(results, [refused, limit_reached(LimitName::SlotMemories, 2), Restored, NewerKept]);
}
