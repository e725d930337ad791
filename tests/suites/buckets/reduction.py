"""Finds the orders of requests that can differ in their result.

Two requests commute unless one of them changes a key that the other one uses. So one order stands for all that differ only in such
pairs. The method is Source-DPOR with sleep sets (Abdulla, Aronis, Jonsson and Sagonas, "Optimal Dynamic Partial Order Reduction",
2014): it plays one order, and then reverses each race in it.
"""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Event:
    """`reads` and `writes` are prefixes of keys."""

    actor: str
    reads: tuple = ()
    writes: tuple = ()

    def conflicts_with(self, other):
        pairs = [(self.writes, other.reads + other.writes), (other.writes, self.reads)]
        return any(a.startswith(b) or b.startswith(a) for written, used in pairs for a in written for b in used)


@dataclasses.dataclass
class Choice:
    actor: str
    # The events that needn't come next, because another order covers that. The key is their actor.
    asleep: dict
    wanted: set
    event: Event = None

    def asleep_afterwards(self):
        return {actor: event for actor, event in self.asleep.items() if not event.conflicts_with(self.event)}


def orders(start):
    """Yields a finished play for each order. `start` returns a new play, which has `actors()` and `step(actor)`."""
    choices = []
    while True:
        play = start()
        for choice in choices:
            choice.event = play.step(choice.actor)
        is_new = extend(play, choices)
        reverse_races(choices)
        while actors := play.actors():
            play.step(actors[0])
        if is_new:
            yield play
        if not go_back(choices):
            return


def extend(play, choices):
    """Returns whether it has reached the end. Otherwise each continuation has been played before."""
    while actors := play.actors():
        asleep = choices[-1].asleep_afterwards() if choices else {}
        actor = next((actor for actor in actors if actor not in asleep), None)
        if actor is None:
            return False
        choices.append(Choice(actor, asleep, {actor}, play.step(actor)))
    return True


def reverse_races(choices):
    events, causes = [choice.event for choice in choices], []
    for second, event in enumerate(events):
        direct = {at for at in range(second) if events[at].actor == event.actor or events[at].conflicts_with(event)}
        indirect = set().union(*(causes[at] for at in direct))
        causes.append(direct | indirect)
        for first in direct - indirect:
            if events[first].actor == event.actor:
                continue
            # These events can run before the first one. One of those that need no other must take its place.
            moved = {at for at in range(first + 1, second) if first not in causes[at]} | {second}
            starters = {events[at].actor for at in moved if not causes[at] & moved}
            if not starters & choices[first].wanted:
                choices[first].wanted.add(min(starters))


def go_back(choices):
    """Changes the last choice that has an alternative, and returns whether there is one."""
    while choices:
        last = choices[-1]
        last.asleep[last.actor] = last.event
        if left := last.wanted - last.asleep.keys():
            last.actor = min(left)
            return True
        choices.pop()
    return False
