"""Runs the commands of the HTTP page of the release 6f68d71, and compares their output with what the page shows."""

import json
import re
import subprocess

from nodes import ENDPOINTS, ENVIRONMENT, RELEASE
from releases import source

SEPARATOR = "--- next block"
# The changes that crates/migrate/README.md asks for, as (text in a block, the block instead, its output).
REPLACED = [
    (
        "locks/hand_over",
        """ask "$TWO" locks/acquire '{number: 3, lock: "export", wait: "session", poll_ms: 0}' > queued.json
        ask "$ONE" locks/hand_over "$HELD + {lock: \\"export\\"}" | jq -c '[.title, .status]'
        ask "$ONE" locks/release "$HELD + {lock: \\"export\\"}" > released.json
        ask "$TWO" locks/acquire '{number: 3, lock: "export", wait: "session", poll_ms: 0}' > next.json""",
        ["REMOVED", 501],
    ),
    (".parts[0].inherited", None, {"client": "one", "ended": "released", "baton": "page 7"}),
    (
        "locks/downgrade",
        """ask "$TWO" locks/downgrade '{number: 3, lock: "export", token: 1}' | jq -c '[.title, .status]'
        ask "$TWO" locks/release "{number: 3, token: $(jq .token next.json)}" > released.json
        ask "$TWO" locks/acquire '{number: 4, lock: "export", mode: "shared"}' > shared.json""",
        ["REMOVED", 501],
    ),
    (
        "proven_dead",
        """curl -sS --json "{\\"replaces\\": $ONE}" $URL/v1/sessions/open | jq -c '[.title, .status]'
        curl -sS --json "$ONE" $URL/v1/sessions/close > closed.json
        AGAIN=$(curl -sS --json '{"ttl_ms": 60000}' $URL/v1/sessions/open | jq -c '{session, secret}')
        for n in 1 2 3; do ask "$AGAIN" locks/acquire "{number: $n, lock: \\"again/$n\\"}" > again.json; done""",
        ["REMOVED", 501],
    ),
]


def blocks():
    """Returns each command of the page with its output, or with `None` if the page shows none."""
    page = (source(RELEASE) / "docs" / "http.md").read_text()
    page = page.replace("127.0.0.1:7170", ENDPOINTS[0]).replace("/v1/watch?prefix=orders/", "/v1/watch?prefix=orders/&from=now")
    for command, shown in re.findall(r"```sh\n(.*?)```\n(?:```json\n(.*?)```)?", page, re.DOTALL):
        changes = [(instead or command, output) for text, instead, output in REPLACED if text in command]
        yield changes[0] if changes else (command, json.loads(shown) if shown else None)


def matches(shown, found):
    """Numbers in strings may differ, and `…` stands for any text."""
    if isinstance(shown, dict) and isinstance(found, dict):
        return shown.keys() == found.keys() and all(name == "advice" or matches(shown[name], found[name]) for name in shown)
    if isinstance(shown, list) and isinstance(found, list):
        return len(shown) == len(found) and all(map(matches, shown, found))
    if isinstance(shown, str) and isinstance(found, str):
        return "…" in shown or shown == found or (shown.isdigit() and found.isdigit())
    return shown == found


def play(folder):
    """Returns the number of compared outputs, and a description of each one that differs."""
    commands, outputs = zip(*blocks(), strict=True)
    script = "set -e\n" + f"\necho '{SEPARATOR}'\n".join(commands)
    result = subprocess.run(
        ["bash", "-c", script], cwd=folder, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True, timeout=300, check=True
    )
    compared = [row for row in zip(commands, outputs, result.stdout.split(SEPARATOR), strict=True) if row[1] is not None]
    wrong = [f"{command}\nprinted {found}" for command, shown, found in compared if not matches(shown, json.loads(found))]
    return len(compared), wrong
