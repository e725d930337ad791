"""Checks both guarantees in every order of the requests of `--publish` and `bucket clean`."""

import contextlib
import itertools
import os
import random
import re
import shutil

import pytest
from cluster import Cluster
from ordered import Actor, Play
from reduction import Event, orders
from store import BUCKET, without_conditions

IS_LONG = bool(os.environ.get("PALISADE_LONG_SEARCH"))
WRITES = ["A claims", "A publishes", "B claims", "B publishes"]
SCENARIOS = [("A B", None), *(("B cleaner", lost) for lost in [None, "B publishes", "cleaner deletes"])]
if IS_LONG:
    SCENARIOS += [("A B cleaner", None), ("B cleaner", "B claims"), *(("A B", lost) for lost in WRITES)]


class Twin(Cluster):
    """Has the ID of an older cluster, and higher tokens."""

    def __init__(self, older):
        super().__init__(size=1)
        self.older = older

    def create_credentials(self):
        shutil.copy(self.older.key, self.key)
        self.run("context", "new", self.context, "--key", self.key, "--endpoints", self.endpoints[0])


@pytest.fixture(scope="module")
def twin(cluster):
    with Twin(cluster) as twin:
        yield twin


@pytest.fixture
def start(empty_lake, twin):
    """Returns a function that starts a play."""
    lake = empty_lake
    lake.cluster_id = twin.call("get_status")["cluster_id"]
    clusters = {"A": lake.cluster, "B": twin, "cleaner": twin}
    actors = {name: Actor(name, cluster, lake.folder) for name, cluster in clusters.items()}
    with contextlib.ExitStack() as stack:
        for actor in actors.values():
            stack.enter_context(actor.relay)
        yield lambda names, lost, **options: Play(lake, [actors[name] for name in names.split()], lost, **options)


def search(start, names, lost, failures_max=5, **options):
    """Returns the shortest of the first orders with a fault."""
    count, failures = 0, []
    for play in orders(lambda: start(names, lost, **options)):
        count += 1
        failures += filter(None, [play.failure()])
        if len(failures) == failures_max:
            break
    print(f"{names}, lost response: {lost}: {count} orders")
    return min(failures, key=lambda text: text.count("\n"), default="")


@pytest.mark.parametrize(("names", "lost"), SCENARIOS)
def test_both_guarantees_hold_in_every_order(start, names, lost):
    if failure := search(start, names, lost):
        pytest.fail(failure, pytrace=False)


@pytest.mark.parametrize("last_of_a", ["A claims", "A writes runs/A/part"])
def test_overtaken_holder_is_rejected_after_its_input_and_output_are_cleaned(start, last_of_a):
    play = start("A B cleaner", None)
    while not any(line.startswith(last_of_a) for line in play.lines):
        play.step("A")
    for name in ("B", "cleaner", "A"):
        while name in play.actors():
            play.step(name)
    assert not play.failure()


def ignore_conditions(request):
    return without_conditions(request) if request.is_write_of_pointer() else request.forward()


def delete_newer_runs(lake, request):
    """Acts as a cleaner that takes each run for abandoned that it hasn't seen published."""
    if request.command == "POST":
        for key in lake.keys() - {"runs/2/part"}:
            lake.s3.delete_object(Bucket=BUCKET, Key=f"{lake.prefix}/{key}")
    return request.forward()


@pytest.mark.parametrize(("names", "lost"), [scenario for scenario in SCENARIOS if "A" in scenario[0]])
def test_pointer_without_conditions_is_found(start, names, lost):
    assert re.match("A has changed the pointer|the runs of", search(start, names, lost, 1, forward=ignore_conditions))


@pytest.mark.parametrize(("names", "lost"), [scenario for scenario in SCENARIOS if "cleaner" in scenario[0]])
def test_cleaner_that_removes_newer_runs_is_found(start, empty_lake, names, lost):
    assert search(start, names, lost, 1, forward=lambda request: delete_newer_runs(empty_lake, request))


class ScriptedPlay:
    def __init__(self, scripts):
        self.left, self.events = {actor: list(events) for actor, events in scripts.items()}, []

    def actors(self):
        return [actor for actor, events in self.left.items() if events]

    def step(self, actor):
        event = self.left[actor].pop(0)
        self.events.append((event, len(self.left[actor])))
        return event

    def races(self):
        return frozenset((a, b) for a, b in itertools.combinations(self.events, 2) if a[0].conflicts_with(b[0]))


@pytest.mark.parametrize("seed", range(20))
def test_reduction_plays_each_distinct_order_once(seed):
    chance = random.Random(seed)

    def draw(actor):
        return Event(actor, **{chance.choice(["reads", "writes"]): (chance.choice(["x", "y", "y/1", "y/2"]),)})

    scripts = {actor: [draw(actor) for _ in range(count)] for actor, count in zip("abc", (3, 3, 2), strict=True)}
    distinct = set()
    for order in set(itertools.permutations("aaabbbcc")):
        play = ScriptedPlay(scripts)
        for actor in order:
            play.step(actor)
        distinct.add(play.races())
    played = [play.races() for play in orders(lambda: ScriptedPlay(scripts))]
    assert (set(played), len(played)) == (distinct, len(distinct))
