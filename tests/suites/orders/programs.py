"""What each holder does. It reads a set, and writes it back with its own name added."""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Program:
    """`way` is how it checks its token: share, admit or connection. `twist` is a key of TWISTS."""

    way: str
    level: str
    twist: str = ""

    def __str__(self):
        twist = f", and {self.twist}" if self.twist else ""
        return f"checks with {WAYS[self.way]} in {self.level}{twist}"

    def steps(self, *, has_claimed):
        """Each step is a list of actions, between which no other holder runs unless one of them waits."""
        claim = [] if self.way == "admit" or has_claimed else [["claim"]]
        check = [] if self.way == "connection" else [self.way]
        return [step for step in TWISTS[self.twist](claim, check) if step]


WAYS = {"share": "palisade_share", "admit": "palisade_admit", "connection": "the token of its connection"}
WORK = [["read"], ["write"], ["commit"]]
TWISTS = {
    "": lambda claim, check: [*claim, ["begin", *check], *WORK] if check else [*claim, ["begin", "read"], *WORK[1:]],
    "writes right after its read": lambda claim, check: [*claim, ["begin", *check, "read", "write"], ["commit"]],
    "reads another table first": lambda claim, check: [*claim, ["begin", "look"], check, *WORK],
    "reads before it claims on another connection": lambda _, check: [["begin", "look"], ["claim elsewhere"], check, *WORK],
    "claims in its transaction": lambda _, check: [["begin", "claim inside"], check, *WORK],
    "reads and then claims in its transaction": lambda _, check: [["begin", "look"], ["claim inside"], check, *WORK],
    "reads the set in the transaction of its claim": lambda _, check: [
        ["begin", "claim inside"],
        ["read"],
        ["commit claim"],
        ["begin", *check, "write"],
        ["commit"],
    ],
    "undoes its first try with a savepoint": lambda claim, check: [
        *claim,
        ["begin", "savepoint", *check, "write"],
        ["undo"],
        check,
        *WORK,
    ],
    "loses its connection": lambda claim, check: [*claim, ["begin", *check, "read"], ["write"], ["disconnect"]],
}
WORDS = {
    "claim": "claims and commits",
    "claim elsewhere": "claims and commits on another connection",
    "claim inside": "claims",
    "commit claim": "commits its claim",
    "begin": "begins",
    "look": "reads another table",
    "share": "calls palisade_share",
    "admit": "calls palisade_admit",
    "read": "reads the set",
    "write": "writes the set",
    "commit": "commits",
    "savepoint": "sets a savepoint",
    "undo": "rolls back to the savepoint",
    "disconnect": "loses its connection",
}
# After these actions, no earlier holder may write any more.
CLAIMS = {"claim", "claim elsewhere", "commit claim", "commit"}


@dataclasses.dataclass(frozen=True)
class Scenario:
    """The holders are A, B and C, with rising tokens. `mark` is missing, or A has claimed or been admitted before."""

    programs: tuple
    mark: str = "claimed"

    def __str__(self):
        holders = "".join(f" {name} {program}." for name, program in zip("ABC", self.programs, strict=False))
        start = {"missing": "There is no mark yet.", "claimed": "A has claimed.", "admitted": "A has been admitted."}
        return start[self.mark] + holders
