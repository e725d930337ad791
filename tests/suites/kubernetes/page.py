"""Runs the blocks of docs/operate/kubernetes.md in their order, and checks the outcome of each section.

The script tests/suites/kubernetes/run starts this one in an empty folder, with a kubeconfig for its own Kubernetes.
"""

import base64
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
PAGE = REPOSITORY / "docs/operate/kubernetes.md"
# Maximum time for a block, in seconds. A restart of three pods needs more than 2 minutes.
BLOCK_TIMEOUT = 420
# Maximum time for another command or a condition, in seconds.
TIMEOUT = 120
# The commands that run a block, by its language.
RUNNERS = {"sh": ["bash", "-e", "-o", "pipefail", "-x", "block"], "yaml": ["kubectl", "apply", "-f", "block"]}


def read_blocks():
    """Returns the language and the code of all blocks, by the heading of their section."""
    sections, heading = {}, None
    pattern = r"^#+ ([^\n]*)|^ *```([^\n]*)\n(.*?)^ *```"
    for match in re.finditer(pattern, PAGE.read_text(), re.MULTILINE | re.DOTALL):
        if match[1]:
            heading = match[1]
        else:
            assert match[2] in RUNNERS, f'cannot run the `{match[2]}` block in "{heading}"; use one of {list(RUNNERS)}'
            sections.setdefault(heading, []).append((match[2], match[3]))
    return sections


def run_block(language, code):
    """Runs a block, which must succeed. Returns its process group, which contains its background commands."""
    Path("block").write_text(code)
    process = subprocess.Popen(RUNNERS[language], stdin=subprocess.DEVNULL, start_new_session=True)
    assert process.wait(BLOCK_TIMEOUT) == 0, f"this block exited with {process.returncode}:\n{code}"
    return process.pid


def shell(command):
    """Returns the output of a command, which must succeed."""
    result = subprocess.run(command, shell=True, input="", capture_output=True, text=True, timeout=TIMEOUT)
    assert result.returncode == 0, f"`{command}` exited with {result.returncode}:\n{result.stdout}{result.stderr}"
    return result.stdout.strip()


def expect(command, pattern):
    """Repeats a command until it succeeds and its output matches."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            output = shell(command)
            assert re.search(pattern, output), f"`{command}` printed no `{pattern}`:\n{output}"
            return
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(1)


def expect_voters(count):
    expect("kubectl -n locks exec palisade-0 -- palisade status", f"Healthy: .* {count} of {count} voters")
    expect("kubectl -n locks get statefulset/palisade -o jsonpath={.status.readyReplicas}/{.status.replicas}", f"{count}/{count}")


def read_ids(kind):
    """Returns the UIDs of all objects of a kind, by name. An object that was created again has another UID."""
    items = json.loads(shell(f"kubectl -n locks get {kind} -o json"))["items"]
    return {item["metadata"]["name"]: item["metadata"]["uid"] for item in items}


def list_replaced(kind, before):
    """Returns the numbers of the pods whose object of this kind is new."""
    return sorted(int(name.rsplit("-", 1)[1]) for name, uid in read_ids(kind).items() if before.get(name) != uid)


def acquire_token(lock):
    """Acquires and releases a lock as the application, and returns the token."""
    return int(shell(f"palisade --context ./reports.json lock --wait 60s {lock} -- printenv PALISADE_TOKEN"))


class Holder:
    """An application that holds one lock, with the default TTL."""

    def __init__(self):
        job = "export -p > grant.new; mv grant.new grant; read line"
        command = ["palisade", "--context", "./reports.json", "lock", "reports/held", "--", "sh", "-c", job]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE)
        expect("cat grant", "PALISADE_TOKEN")

    def check(self):
        assert self.process.poll() is None, f"the holder exited with {self.process.returncode}"
        # This succeeds only while the cluster confirms the sequencer of the first grant.
        expect(". ./grant && palisade check", "CURRENT")

    def finish(self):
        self.process.communicate(b"\n", TIMEOUT)
        assert self.process.returncode == 0, f"the holder exited with {self.process.returncode}"


class Reader:
    """Follows the page. After the blocks of a section, one of its methods checks what the text promises."""

    def __init__(self, sections):
        self.sections = sections
        self.holder = None
        self.last_block = None
        self.old_token = None

    def follow(self):
        Path("deploy").symlink_to(REPOSITORY / "deploy")
        for heading, blocks in self.sections.items():
            print(f"::: {heading}", flush=True)
            began = time.monotonic()
            pods, claims = read_ids("pods"), read_ids("pvc")
            for block in blocks:
                self.last_block = run_block(*block)
            check, new_pods, new_claims = SECTIONS[heading]
            check(self)
            assert list_replaced("pods", pods) == new_pods, f"the new pods must be {new_pods}"
            assert list_replaced("pvc", claims) == new_claims, f"the pods with new volumes must be {new_claims}"
            if self.holder:
                self.holder.check()
            print(f"::: passed in {time.monotonic() - began:.0f} s", flush=True)

    def check_key(self):
        shell("test -s cluster.key && test -s root.json")

    def check_three_voters(self):
        expect_voters(3)

    def check_five_voters(self):
        expect_voters(5)

    def check_application(self):
        shell("kubectl -n default wait --for=condition=Complete job/report --timeout=100s")
        expect("kubectl -n default logs job/report", "acquired reports/daily")
        secret = json.loads(shell("kubectl -n default get secret reports-palisade -o json"))
        Path("reports.json").touch(0o600)
        Path("reports.json").write_bytes(base64.b64decode(secret["data"]["context.json"]))
        self.holder = Holder()

    def check_scaled_back(self):
        expect_voters(3)
        assert len(read_ids("pvc")) == 3, "the volume claims of the removed nodes must be gone"

    def check_backup(self):
        expect("cat backup.jsonl", "reports")
        # Stop the `kubectl port-forward` that the block has left in the background.
        os.killpg(self.last_block, signal.SIGTERM)
        # The next section tells you to stop the holders.
        self.holder.check()
        self.holder.finish()
        self.holder = None
        self.old_token = acquire_token("reports/held")

    def check_recovery(self):
        expect_voters(3)
        token = acquire_token("reports/held")
        assert token > self.old_token, f"the token {token} must be higher than {self.old_token}"
        print(f"the token was {self.old_token} before the recovery, and is {token} now")


# For each section: its check, the pods that it creates, and the pods that get a new volume.
SECTIONS = {
    "Create the cluster key": (Reader.check_key, [], []),
    "Start the cluster": (Reader.check_three_voters, [0, 1, 2], [0, 1, 2]),
    "Connect an application": (Reader.check_application, [], []),
    "Restart or upgrade": (Reader.check_three_voters, [0, 1, 2], []),
    "Replace a lost volume": (Reader.check_three_voters, [1], [1]),
    "Scale to five nodes": (Reader.check_five_voters, [3, 4], [3, 4]),
    "Scale back to three": (Reader.check_scaled_back, [], []),
    "Connect from your machine": (Reader.check_backup, [], []),
    "Recover from a lost quorum": (Reader.check_recovery, [0, 1, 2], [0, 1, 2]),
}

if __name__ == "__main__":
    sections = read_blocks()
    assert list(sections) == list(SECTIONS), f"SECTIONS must list the sections with blocks, which are {list(sections)}"
    if sys.argv[1:] != ["--check-sections"]:
        # The page deletes volumes, so it must never run with your own kubeconfig.
        assert os.getppid() == 1 and os.uname().nodename == "machine", "use tests/suites/kubernetes/run to start this script"
        Reader(sections).follow()
