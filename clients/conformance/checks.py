"""Checks the method with which a resource asks about a sequencer, and the sequencer of a holder during a key rotation."""

import json
from pathlib import Path

from cluster import Cluster, wait_until
from scenario import MEDIUM_TTL, Skipped, scenario

CASES = json.loads((Path(__file__).parents[1] / "vectors.json").read_text())["checks"]["cases"]


def take_holds(test):
    """Returns the sequencer, lock, token and slot of each name that the cases use."""
    actor = test.actor()

    def hold(lock, **options):
        name = f"{test.name}/{lock}"
        call = actor.hold(name, **options)
        return call.result() | {"lock": name, "call": call}

    hold("slots", capacity=2)
    holds = {"writer": hold("writers"), "reader": hold("readers", shared=True), "slot 1": hold("slots", capacity=2)}
    holds["released"] = hold("released")
    actor.unlock(holds["released"]["call"]).result()
    forged = holds["writer"]["sequencer"].rpartition(".")[0] + "." + holds["reader"]["sequencer"].rpartition(".")[2]
    for kind, text in {"forged": forged, "junk": "a.b.c", "empty": ""}.items():
        holds[kind] = holds["writer"] | {"sequencer": text}
    return holds


def request_of(case, hold):
    request = {"sequencer": hold["sequencer"], "lock": hold["lock"]}
    for field, value in case["expect"].items():
        if value == "own":
            request[field] = hold[field]
        elif value == "other":
            request[field] = {"lock": "other", "token": 1}[field]
        else:
            request[field] = value
    return request


@scenario
def check_compares_all_named_fields(test):
    holds = take_holds(test)
    resource = test.actor(test.cluster.add_principal("checking-resource"))
    for case in CASES:
        hold = holds[case["sequencer"]]
        answer = resource.send("check_sequencer", request=request_of(case, hold)).result()
        assert answer["current"] == (case["state"] == "current"), (case, answer)
        assert answer.get("state", case["state"]) == case["state"], (case, answer)
        if answer["current"]:
            assert (answer["token"], answer["slot"]) == (hold["token"], hold["slot"]), (case, answer)
    resource.send("check_sequencer", request={"sequencer": holds["writer"]["sequencer"], "lock": ""}).fails_with("BAD_ARGUMENT")


@scenario
def holder_gets_a_sequencer_of_the_new_key(test):
    test.use(Cluster(size=1))
    actor = test.actor(ttl=MEDIUM_TTL)
    if actor.uses_grpc():
        raise Skipped("the application calls `refresh_sequencer`")
    held = actor.hold(test.name)
    for _ in range(2):
        test.cluster.run("key", "rotate", "--force", test.cluster.key)

    def sequencer():
        return actor.send("sequencer", lock=held.number).result()["sequencer"]

    wait_until(lambda: sequencer() != held.result()["sequencer"], "the holder has a new sequencer")
    result = test.cluster.call("check_sequencer", sequencer=sequencer(), lock=test.name, token=held.token)["result"]
    assert result["state"] == "current", result
