"""A small repository with the real .ci folder, but with steps that a test chooses."""

import os
import shutil
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
GIT = ["git", "-c", "user.name=test", "-c", "user.email=test@test", "-c", "commit.gpgsign=false"]


class Checkout:
    """All checkouts with the same parent folder share one cache, and the folder `$NOTES`, to whose file `ran` the steps append."""

    def __init__(self, folder, steps, files):
        self.folder, self.notes = folder, folder.parent / "notes"
        own = ("PALISADE_", "CI", "GIT_", "CARGO_TARGET_DIR")
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(own)}
        self.environment |= {"NOTES": str(self.notes), "XDG_CACHE_HOME": str(folder.parent / "cache")}
        self.notes.mkdir(exist_ok=True)
        shutil.copytree(REPOSITORY / ".ci", folder / ".ci")
        with (folder / ".ci/steps").open("a") as file:
            file.write(f"NAMES=()\nbuild() {{ :; }}\n{steps}")
        for name, text in ({".gitignore": "/target\n"} | files).items():
            self.write(name, text)
        self.git("init", "--quiet")
        self.git("add", ".")
        self.git("commit", "--quiet", "--message", folder.name)

    def write(self, name, text):
        """Writes a file that looks older than any build, so that only its content can tell that it has changed."""
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755 if text.startswith("#!") else 0o644)
        os.utime(path, (1e9, 1e9))

    def git(self, *arguments):
        return subprocess.check_output([*GIT, *arguments], cwd=self.folder, env=self.environment, text=True).strip()

    def start(self, *arguments, script="run", **variables):
        (self.notes / "ran").write_text("")
        command = [self.folder / ".ci" / script, *arguments]
        return subprocess.Popen(command, env=self.environment | variables, stdout=subprocess.PIPE, text=True)

    def run(self, *arguments, code=0, **variables):
        """Returns the words that the steps have noted."""
        process = self.start(*arguments, **variables)
        self.output = process.communicate(timeout=600)[0]
        assert process.returncode == code, self.output
        return (self.notes / "ran").read_text().split()
