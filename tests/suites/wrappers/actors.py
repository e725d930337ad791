"""Builds and drives an actor, which is a small program around the fence of one language. README.md has the protocol."""

import contextlib
import functools
import json
import subprocess
import sys
import threading
from pathlib import Path

import released
from cluster import TARGET

HERE = Path(__file__).parent
LANGUAGES = sorted(build.parent.name for build in HERE.glob("*/build"))
# This limit only ends a scenario that hangs.
ANSWER_SECONDS = 60
# An actor starts a line of its stderr with this for each logged error and each uncaught exception.
ERROR_PREFIX = "LOGGED ERROR: "
# These lines of all actors, since the last test ended.
logged_errors = []


@functools.cache
def built(language):
    """Returns the folder with the programs `actor` and `example`."""
    folder = TARGET.resolve() / "tmp/wrappers" / language
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run([HERE / language / "build", folder], check=True)
    return folder


@functools.cache
def built_from(release, language):
    """Works like `built`, but with the client and the actor of a release."""
    checkout = released.checkout(release)
    folder = checkout / "target/tmp/wrappers" / language
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run([checkout / "tests/suites/wrappers" / language / "build", folder], env=released.environment(release), check=True)
    return folder


class Actor(contextlib.AbstractContextManager):
    """`launcher` is a command that runs the actor, such as `palisade lock NAME --`. `release` selects an earlier client."""

    def __init__(self, language, environment, launcher=(), release=None):
        folder = built_from(release, language) if release else built(language)
        self.language = language
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "encoding": "utf-8"}
        self.process = subprocess.Popen([*launcher, folder / "actor"], env=environment, **pipes)
        threading.Thread(target=self.forward_errors, daemon=True).start()

    def forward_errors(self):
        with self.process.stderr as lines:
            for line in lines:
                if line.startswith(ERROR_PREFIX):
                    logged_errors.append(f"{self.language}: {line.removeprefix(ERROR_PREFIX).strip()}")
                sys.stderr.write(line)

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.process.stdout.close()
        with contextlib.suppress(OSError):
            self.process.stdin.close()

    def ask(self, do, **fields):
        """Returns the answer, which may be an error."""
        print(json.dumps({"do": do} | fields), file=self.process.stdin, flush=True)
        timer = threading.Timer(ANSWER_SECONDS, self.process.kill)
        timer.start()
        line = self.process.stdout.readline()
        timer.cancel()
        assert line, f"the actor for {self.language} has ended or hangs in {do} {fields}"
        return json.loads(line)

    def do(self, do, **fields):
        answer = self.ask(do, **fields)
        assert "error" not in answer, (do, fields, answer)
        return answer

    def exit(self):
        self.process.stdin.close()
        return self.process.wait(ANSWER_SECONDS)
