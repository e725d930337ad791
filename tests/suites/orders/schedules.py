"""Plays each order of the holders' steps on a real store, and checks both guarantees of a fence.

A store can't go back to an earlier state, so each schedule starts from the beginning. If a step has to wait for a lock, the other
holders go on. A transaction that fails is repeated at the end.
"""

import concurrent.futures
import dataclasses
import time

from programs import CLAIMS, WORDS

# This limit only ends a schedule that hangs.
SECONDS_MAX = 60
# If two steps wait for the same lock, the store decides which one gets it. So a replay can take another course.
REPLAYS_MAX = 5
# A holder that claims on another connection can fail once in that claim, and once more because its snapshot is older.
REPEATS_MAX = 2


class StaleError(Exception):
    """The fence has rejected the token."""


class ConflictError(Exception):
    """The transaction has failed, and the program should repeat it."""


class BusyError(Exception):
    """The statement has done nothing, and would wait for a lock."""


class Holder:
    def __init__(self, name, program, steps):
        self.name, self.program, self.steps = name, program, steps
        # What it has read, and the actions of the present step that are left.
        self.seen, self.actions = "", []
        # The future of a step that is running or waits.
        self.running = None
        self.outcome = None
        self.is_in_transaction = self.has_claimed = self.is_busy = False

    def can_step(self):
        return not (self.outcome or self.running or self.is_busy)


class Play:
    """One schedule. `path` has the holder of each step, and `lines` tells it in words."""

    def __init__(self, store, scenario):
        self.store, self.lines, self.faults = store, [], []
        self.holders, self.path, self.has_refused = [], "", False
        for name, program in zip("ABC", scenario.programs, strict=False):
            steps = program.steps(has_claimed=name == "A" and scenario.mark != "missing")
            self.holders.append(Holder(name, program, steps))
        store.reset(scenario, self.holders)

    def choices(self):
        """Returns the names of the holders that can take a step. If all wait for each other, the store must end that."""
        while not (names := [holder.name for holder in self.holders if holder.can_step()]) and self.waiting():
            futures = [holder.running for holder in self.waiting()]
            assert concurrent.futures.wait(futures, SECONDS_MAX, "FIRST_COMPLETED").done, self.story("it hangs")
            self.settle(self.waiting()[0])
        return names

    def waiting(self):
        return [holder for holder in self.holders if holder.running]

    def step(self, name):
        holder = self.holders["ABC".index(name)]
        holder.actions = holder.actions or list(holder.steps.pop(0))
        self.path += name
        words = ", ".join(WORDS[action] for action in holder.actions)
        self.lines.append(f"{name} {words}")
        holder.running = self.store.worker(name).submit(self.act, holder)
        self.settle(holder)
        if holder.running or holder.is_busy:
            self.lines.append(f"    {name} waits")

    def act(self, holder):
        """Runs on the holder's own thread, and returns the last action."""
        while holder.actions:
            action = holder.actions[0]
            self.store.act(holder, action)
            holder.is_in_transaction = action not in {"claim", "commit claim", "commit", "disconnect"}
            holder.actions.pop(0)
        return action

    def settle(self, first):
        """Waits until each running step has ended, or waits for a lock. A step ends before those that it lets go on."""
        deadline = time.monotonic() + SECONDS_MAX
        while running := sorted(self.waiting(), key=lambda holder: holder is not first):
            assert time.monotonic() < deadline, self.story("it hangs")
            if concurrent.futures.wait([running[0].running], self.store.PATIENCE).done:
                self.finish(running[0])
            elif self.store.all_wait([holder for holder in running if not holder.running.done()], self.holders):
                if not (done := [holder for holder in running if holder.running.done()]):
                    return
                if not running[0].running.done():
                    self.finish(done[0])

    def finish(self, holder):
        future, holder.running = holder.running, None
        if isinstance(future.exception(), BusyError):
            holder.is_busy = True
            return
        # This step may have freed the lock for which the others wait.
        for other in self.holders:
            other.is_busy = False
        try:
            self.note(holder, future.result())
        except (StaleError, ConflictError) as error:
            holder.outcome = "rejected" if isinstance(error, StaleError) else "failed"
            holder.is_in_transaction = False
            self.lines.append(f"    {holder.name} is {'rejected' if holder.outcome == 'rejected' else f'refused: {error}'}")
            self.has_refused |= holder.outcome == "failed"

    def note(self, holder, action):
        if action == "read":
            self.lines.append(f"    {holder.name} sees {{{', '.join(holder.seen)}}}")
        holder.has_claimed |= action in CLAIMS
        if not holder.steps:
            holder.outcome = "committed" if action == "commit" else "gone"
        newer = [other.name for other in self.holders if other.name > holder.name and other.has_claimed]
        if action == "commit" and newer:
            self.faults.append(f"{holder.name} has committed a write after {newer[0]} had claimed")

    def repeat_failed(self):
        self.first_try = self.path
        for holder in self.holders * REPEATS_MAX:
            if holder.outcome == "failed":
                self.lines.append(f"{holder.name} starts again")
                holder.steps, holder.actions = holder.program.steps(has_claimed=False), []
                holder.outcome, holder.seen = None, ""
                while holder.can_step():
                    self.step(holder.name)

    def check(self):
        written = self.store.written()
        for holder in self.holders:
            if holder.outcome in {None, "failed"} or (holder is self.holders[-1] and holder.outcome == "rejected"):
                self.faults.append(f"{holder.name} doesn't get through")
            if holder.outcome == "committed" and holder.name not in written:
                self.faults.append(f"the write of {holder.name} is gone")
            lost = [name for name in written if name < holder.name and name not in written.get(holder.name, name)]
            if lost:
                self.faults.append(f"{holder.name} hasn't seen the write of {lost[0]}, and has overwritten it")

    def story(self, fault):
        return "\n".join([f"{fault}:", *(f"  {line}" for line in self.lines)])


@dataclasses.dataclass
class Report:
    schedules: int = 0
    # Beginnings of schedules that took another course in each replay.
    missed: int = 0
    # The shortest schedule with a fault.
    failure: str = ""
    # The schedules without a fault in which no transaction had to be repeated, and the stories of those in which one had to be.
    smooth: set = dataclasses.field(default_factory=set)
    refused: dict = dataclasses.field(default_factory=dict)

    def note(self, scenario, play):
        self.schedules += 1
        if play.has_refused:
            self.refused[scenario, play.first_try] = f"{scenario}\n{play.story('a transaction is refused')}"
        elif not play.faults:
            self.smooth.add((scenario, play.first_try))
        if play.faults:
            story = f"{scenario}\n{play.story(play.faults[0])}"
            self.failure = min(filter(None, [self.failure, story]), key=lambda text: text.count("\n"))


def play_from(store, scenario, beginning):
    """Follows the beginning, and then always takes the first choice. Returns the play, and the beginnings that it has left out.

    Returns no beginnings, but `None`, if the play couldn't follow.
    """
    play, others = Play(store, scenario), []
    while names := play.choices():
        wanted = beginning[len(play.path) :][:1]
        if not wanted:
            others += [play.path + other for other in names[1:]]
        play.step(wanted if wanted in names else names[0])
    has_followed = play.path.startswith(beginning)
    play.repeat_failed()
    play.check()
    return play, others if has_followed else None


def search(store, scenarios, *, stops_at_fault=True):
    """Tries all schedules of each scenario, so that a failure is the shortest one of its scenario."""
    report = Report()
    for scenario in scenarios:
        beginnings = [("", 1)]
        while beginnings:
            beginning, attempt = beginnings.pop()
            play, others = play_from(store, scenario, beginning)
            if others is not None or play.faults:
                report.note(scenario, play)
                beginnings += [(other, 1) for other in others or []]
            elif attempt < REPLAYS_MAX:
                beginnings.append((beginning, attempt + 1))
            else:
                report.missed += 1
        if report.failure and stops_at_fault:
            break
    return report
