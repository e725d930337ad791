"""Remembers the holds of one transaction, checks their tokens, and tells `once` how the transaction has ended."""

import re
from collections.abc import Callable, Sequence

from .._test_run import PRIVATE_CLUSTER
from .._uncommitted import Job, Uncommitted
from ._attachment import Attachment
from ._errors import FenceError, old_snapshot, refused
from ._holds import Hold
from ._link import Link, sqlstate_of
from ._statements import first_word

READING = {"SELECT", "VALUES", "TABLE", "SHOW", "DESCRIBE", "DESC", "EXPLAIN", "DECLARE", "FETCH", "MOVE", "CLOSE", "LOCK", "("}
WRITING = re.compile(r"\b(INSERT|UPDATE|DELETE|REPLACE\s+INTO)\b", re.IGNORECASE)
COMMENT = re.compile(r"/\*.*?\*/|--[^\n]*", re.DOTALL)
NOT_CLAIMED = "PF428"


class Transaction:
    """`ask` returns whether the open transaction has changed a table. The sets have keys of attachments."""

    def __init__(self, link: Link, ask: Callable[[], bool]) -> None:
        self._link = link
        self._ask = ask
        self.holds: dict[object, Attachment] = {}
        # These need no check before the next statement.
        self.checked: set[object] = set()
        # For each hold that had a check: whether that has locked the mark. It doesn't in a read-only transaction.
        self._has_locked: dict[object, bool] = {}
        # These have joined the transaction after its start.
        self._late: set[object] = set()
        self._work: dict[Job, Uncommitted] = {}

    def take(self, found: Sequence[Attachment]) -> list[Attachment]:
        """Adds the holds of the caller. Returns those that its statement needs, the oldest first."""
        keys = {attachment.key for attachment in found}
        kept = [attachment for key, attachment in self.holds.items() if key not in keys]
        for attachment in found:
            if attachment.key not in self.holds:
                _refuse_rivals(attachment, kept)
                if self._link.in_transaction():
                    self._late.add(attachment.key)
                self.holds[attachment.key] = attachment
        due = [attachment for attachment in found if not (attachment.is_leftover and self._is_done_with(attachment))]
        due += [attachment.leftover for attachment in kept if not self._is_done_with(attachment)]
        return sorted(due, key=lambda attachment: attachment.held.token) if len(due) > 1 else due

    def is_ready_for(self, found: Sequence[Attachment]) -> bool:
        """Returns whether the caller has the only hold of the open transaction, which is checked and not known to be lost."""
        if len(found) != 1 or len(self.holds) != 1 or found[0].key not in self.checked:
            return False
        # The check blocks the next claim, so only the commit has to read the clock.
        return found[0].is_held() and self._link.in_transaction()

    def blocks(self, held: Hold) -> bool:
        """Returns whether a claim of this hold would wait for the transaction."""
        locked = [each.held for key, each in list(self.holds.items()) if self._has_locked.get(key)]
        return any((other.name, other.slot) == (held.name, held.slot) and other.token < held.token for other in locked)

    def _is_done_with(self, attachment: Attachment) -> bool:
        return attachment.key in self._has_locked and attachment.is_released()

    def note_release_in_tests(self) -> None:
        """A test often runs in one transaction. That keeps the token of a job, and so would hide later writes without one."""
        if any(each.cluster().startswith(PRIVATE_CLUSTER) for each in self.holds.values()):
            self._link.note_release()

    def claim_first(self, due: Sequence[Attachment]) -> None:
        """Claims before the transaction begins. A second hold of one lock has to wait for the check of the first."""
        for place, attachment in enumerate(due):
            if not attachment.has_claimed and all(attachment.mark != other.mark for other in due[:place]):
                attachment.claim(self._link)

    def _claim_late(self, attachment: Attachment) -> None:
        # Without a transaction, `claim_first` has just found the standby.
        if attachment.has_claimed or (self._link.was_standby and not self._link.in_transaction()):
            return
        # A claim on another connection would end this session.
        if any(has_locked and self.holds[key].mark == attachment.mark for key, has_locked in self._has_locked.items()):
            attachment.claim_inside(self._link)
        else:
            attachment.claim_beside(self._link)

    def check(self, due: Sequence[Attachment], begin: Callable[[], None] | None) -> None:
        """Checks the holds, and unless that has happened in this transaction, their tokens."""
        for attachment in due:
            attachment.check_hold()
            if attachment.key not in self.checked:
                self._claim_late(attachment)
                with attachment.step(writes=True):
                    if begin and not self._link.in_transaction():
                        begin()
                    self._check_token(attachment)

    def _check_token(self, attachment: Attachment) -> None:
        try:
            has_locked = self._link.check(attachment.cluster(), attachment.held)
        except FenceError as error:
            if attachment.key in self._late and sqlstate_of(error.__cause__) == NOT_CLAIMED:
                raise old_snapshot() from error
            raise
        self._has_locked[attachment.key] = has_locked
        if has_locked:
            self.checked.add(attachment.key)

    def check_losses(self) -> None:
        for attachment in self.holds.values():
            if not attachment.is_released():
                attachment.check_hold()

    def check_writes(self, found: Sequence[Attachment]) -> None:
        """A read-only transaction has no check. Before PostgreSQL 16, a function can write there, or make it writable."""
        unchecked = [attachment for attachment in (*self.holds.values(), *found) if not self._has_locked.get(attachment.key)]
        if not unchecked or not self._link.has_written():
            return
        self.take(found)
        self.check([attachment.leftover for attachment in unchecked], None)
        if not all(self._has_locked[attachment.key] for attachment in unchecked):
            raise refused("a write in a read-only transaction", "Begin the transaction as READ WRITE.")

    def note_work(self, due: Sequence[Attachment], sql: str) -> None:
        for attachment in due:
            if job := attachment.job:
                work = self._work.get(job) or self._work.setdefault(job, job.begin(self._ask))
                if not work.has_written and self._writes(sql):
                    work.has_written = True
                    work.savepoints.clear()

    def _writes(self, sql: str) -> bool:
        link = self._link
        word = first_word(sql, link.STORE)
        if word not in READING and word not in ("WITH", "COPY"):
            return True
        if link.STORE != "postgres":
            return (word == "WITH" or ";" in sql) and bool(WRITING.search(sql))
        # At the end of its block, `once` can't ask through an async driver.
        return link.driver is not link.raw and link.has_changed_tables()

    def note_savepoint(self, sql: str) -> None:
        """Learns of a SAVEPOINT, a RELEASE or a ROLLBACK TO."""
        if not self._work:
            return
        word = first_word(sql, self._link.STORE)
        name = COMMENT.sub(" ", sql).replace(";", " ").split()[-1].strip('"`').lower()
        for job, work in list(self._work.items()):
            if word == "SAVEPOINT":
                work.savepoints.append(name)
            elif word == "RELEASE" and name in work.savepoints:
                work.savepoints.remove(name)
            elif word == "ROLLBACK" and name not in work.savepoints:
                self._undo(job)

    def _undo(self, job: Job) -> None:
        work = self._work[job]
        work.has_written = False
        if work.on_end:
            self._link.wait(self._work.pop(job).end(is_committed=False))

    def end(self, *, is_committed: bool) -> None:
        self.holds = {}
        self.checked.clear()
        self._has_locked.clear()
        self._late.clear()
        if self._work:
            outcomes = [work.end(is_committed=is_committed) for work in self._work.values()]
            self._work = {}
            for outcome in outcomes:
                self._link.wait(outcome)


def _refuse_rivals(new: Attachment, kept: Sequence[Attachment]) -> None:
    for other in kept:
        if new.is_rival_of(other):
            what = f"a statement under {new.held.name} in a transaction of another hold ({other.held.name})"
            raise refused(what, "Commit or roll back first.")
