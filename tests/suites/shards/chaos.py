"""Causes random faults in a group, and checks afterwards what they have cost."""

import collections
import itertools
import signal
import time

from members import KINDS, count_disturbances

TTL = 4
LOCK_DELAY = 1
# docs/reference/shards.md states how long one troubled member can keep a shard idle: the TTL, the lock-delay and 3 s after a crash,
# or three rounds of failures and 3 s. A round of a stalled command takes 2.5 s here. A leader that fails restarts the leases.
TROUBLE_SECONDS = max(TTL + LOCK_DELAY, 3 * 2.5) + 3
# The time for a handover. It is also the time in which nobody can know that a member has died.
HANDOVER_SECONDS = 4
BROKEN = [("command", "return"), ("command", "stall"), ("python", "return"), ("go", "return"), ("asyncio", "return")]


class Chaos:
    def __init__(self, group, choices):
        self.group = group
        self.choices = choices
        self.faults = collections.Counter()
        # When frozen members wake up, and when members with a bad behavior are ended.
        self.frozen = {}
        self.unhealthy = {}
        # The running copy of a member in a restart loop, with its kind and the end of the loop.
        self.loop = None
        self.idle_names = set()
        # Each copy of a restart loop has the name of the first one here.
        self.identities = {}
        # The start and the end of each time in which a member, or the leader of the cluster, was in trouble.
        self.troubles = collections.defaultdict(list)
        self.disturbances = count_disturbances(group.cluster)
        self.checked_at = time.time()

    def note_disturbances(self):
        """A busy machine causes elections and pauses of the leader, which cost as much as those of `fail_leader`."""
        disturbances = count_disturbances(self.group.cluster)
        if disturbances > self.disturbances:
            self.troubles["leader"].append((self.checked_at, time.time()))
        self.disturbances = disturbances
        self.checked_at = time.time()

    def healthy(self):
        looping = self.loop[:1] if self.loop else []
        return [name for name in self.group.members if name not in {*self.frozen, *self.unhealthy, *looping}]

    def is_quiet(self):
        return not (self.frozen or self.unhealthy or self.loop)

    def pass_time(self, seconds):
        deadline = time.time() + seconds
        while time.time() < deadline:
            time.sleep(self.choices.uniform(0.5, 1.5))
            self.note_disturbances()
            for name in [name for name, until in self.frozen.items() if until < time.time()]:
                self.group.members[name].send_signal(signal.SIGCONT)
                del self.frozen[name]
            for name in [name for name, until in self.unhealthy.items() if until < time.time()]:
                self.end(name, signal.SIGTERM)
                del self.unhealthy[name]
            if self.loop:
                self.restart()

    def restart(self):
        name, kind, until = self.loop
        self.end(name, signal.SIGKILL)
        self.loop = (self.group.start(kind), kind, until) if time.time() < until else None
        if self.loop:
            self.identities[self.loop[0]] = self.identities.get(name, name)

    def end(self, name, number):
        self.group.restart_unjoined()
        code = self.group.members[name].poll()
        assert code is None, f"{name} has exited with {code}"
        self.troubles[name].append((time.time(), float("inf")))
        self.group.end(name, number)

    def cause(self, fault):
        if len(self.healthy()) <= 2:
            fault = "join"
        is_crowded = len(self.group.members) > 7 and len(self.healthy()) > 2
        if (fault in ("join", "fail", "hang") and is_crowded) or (fault == "loop" and self.loop):
            return
        self.faults[fault] += 1
        self.group.restart_unjoined()
        victim = self.choices.choice(self.healthy())
        if fault == "join":
            self.group.start(self.choices.choice(KINDS))
        elif fault in ("fail", "hang"):
            self.start_unhealthy(*self.choices.choice(BROKEN if fault == "fail" else [(kind, "hang") for kind in KINDS]))
        elif fault == "loop":
            self.loop = (victim, victim.split("-")[0], time.time() + self.choices.uniform(5, 20))
        elif fault == "leader":
            self.fail_leader()
        elif fault == "freeze":
            self.frozen[victim] = time.time() + self.choices.uniform(1, 3 * TTL)
            self.troubles[victim].append((time.time(), self.frozen[victim] + HANDOVER_SECONDS))
            self.group.members[victim].send_signal(signal.SIGSTOP)
        else:
            self.end(victim, signal.SIGKILL if fault == "kill" else signal.SIGTERM)

    def start_unhealthy(self, kind, behavior):
        name = self.group.start(kind, behavior)
        self.unhealthy[name] = time.time() + self.choices.uniform(10, 25)
        if behavior != "hang":
            self.idle_names.add(name)
        self.troubles[name].append((time.time(), float("inf")))

    def fail_leader(self):
        cluster = self.group.cluster
        began = time.time()
        with self.choices.choice([cluster.killed, cluster.frozen])(cluster.leader()):
            time.sleep(1.5)
        self.troubles["leader"].append((began, time.time()))
        self.disturbances = count_disturbances(cluster)

    def count_troubles(self, name, start, end):
        return sum(began <= end and start <= ended for began, ended in self.troubles[name])

    def holds_by_shard(self):
        """Returns the holds of each good shard, the oldest first. Times are in seconds."""
        holds = self.group.history() + self.group.current_holds()
        shards = collections.defaultdict(list)
        for hold in sorted(holds, key=lambda hold: hold["token"]):
            if hold["slot"] != self.group.poisoned:
                shards[hold["slot"]].append(
                    hold | {"start": hold["granted_at_us"] / 1e6, "end": hold.get("ended_at_us", 1e18) / 1e6}
                )
        return shards

    def handovers(self):
        """Returns each release by a healthy member of a shard that it has worked on, and whether a live member took it."""
        worked = {(slot, token) for _, slot, token in self.group.store.accepted}
        for holds in self.holds_by_shard().values():
            for hold, following in itertools.pairwise(holds):
                end = hold["end"]
                is_voluntary = hold["ended"] == "released" and not self.count_troubles(hold["client"], end, end)
                # A new leader restarts the leases of dead members too, and can cost a live one its own.
                if (
                    is_voluntary
                    and (hold["slot"], hold["token"]) in worked
                    and not self.count_troubles("leader", end - 2 * TTL, end + 2)
                ):
                    yield hold, following, following["start"] - end < HANDOVER_SECONDS and not self.was_long_dead(following)

    def describe(self, hold, following):
        """Explains a handover. Times count from the release."""
        end = hold["end"]
        troubles = [
            f"{name} {began - end:.1f} to {ended - end:.1f}"
            for name, times in self.troubles.items()
            for began, ended in times
            if abs(began - end) < 4 * TTL
        ]
        return (
            f"{hold['client']} released shard {hold['slot']}, {following['client']} had it from {following['start'] - end:.1f} "
            f"to {following['end'] - end:.1f} ({following.get('ended')}); troubles: {', '.join(troubles)}"
        )

    def was_long_dead(self, hold):
        name = hold["client"]
        has_worked = any((slot, token) == (hold["slot"], hold["token"]) for _, slot, token in self.group.store.accepted)
        # The trouble of a freeze includes a handover after it. A member that woke up and died again wasn't dead for long.
        since = hold["start"] - HANDOVER_SECONDS
        was_dead = any(began <= since and hold["start"] <= ended - HANDOVER_SECONDS for began, ended in self.troubles[name])
        return not has_worked and hold.get("ended") == "expired" and was_dead

    def idle_times(self):
        """Returns each long time in which nobody worked on a good shard, with its limit and the holders meanwhile."""
        for slot, holds in self.holds_by_shard().items():
            working = {hold["token"] for hold in holds if hold["client"] not in self.idle_names}
            times = [at for at, shard, token in self.group.store.accepted if shard == slot and token in working]
            for start, end in itertools.pairwise(times):
                if end - start > 1:
                    names = {hold["client"] for hold in holds if hold["start"] <= end and start <= hold["end"]}
                    troubled = collections.Counter(
                        self.identities.get(name, name) for name in names if self.count_troubles(name, start, end)
                    )
                    # The first copies of a restart loop can be in the queue before anybody notices the loop.
                    troubles = sum(min(copies, 2) for copies in troubled.values()) + self.count_troubles("leader", start - TTL, end)
                    yield end - start, HANDOVER_SECONDS + troubles * TROUBLE_SECONDS, (slot, start, sorted(names))
