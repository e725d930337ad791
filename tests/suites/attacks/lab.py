"""The test runner of the attacks. A *case* is one attack: a function with the decorator `@case`.

`main` prepares a temporary directory with protobuf stubs, and then starts the script again in new
Linux namespaces. There, only loopback exists, and every process and mount ends with the run. This inner process runs the
cases, and prints one line for each.
"""

import argparse
import collections
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

CASES = {}
REPOSITORY = Path(__file__).resolve().parents[3]
INSIDE = "LAB_DIR" in os.environ  # true in the inner process, which has the namespaces and the Python packages
DIR = Path(os.environ.get("LAB_DIR", "."))  # the temporary directory, once `main` has prepared it
BINARY = DIR / "palisade"
CHECKOUT = DIR / "checkout"
SECONDS_MAX = 240  # for one case
IS_FULL_SCALE = bool(os.environ.get("PALISADE_FULL_SCALE"))  # floods then last longer
ATTEMPTS = 3  # for a case that was disturbed, or that could not be set up
NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
sys.path += [str(DIR / "stubs"), str(REPOSITORY / "tests/support")]


class Failed(Exception):
    """The product did not do what the case expects."""


class Disturbed(Failed):
    """A call failed or the leader changed. A busy machine can cause this too, so the case is repeated."""


def assert_safe(condition, message):
    """Checks that the cluster withstood the attack. Otherwise, the case fails with the result BROKEN."""
    if not condition:
        raise Failed(message)


def case(name, **options):
    """Registers a case. The first line of its docstring is its title.

    `main` has a parameter `call`, the function that runs a case. It gets `options` as keyword arguments.
    """

    def register(function):
        CASES[name] = function, options
        return function

    return register


def title(name):
    return CASES[name][0].__doc__.splitlines()[0]


def label(name):
    return name.ljust(max(map(len, CASES)))


def main(description, call, passed, failed):
    """Runs the cases named on the command line, or all, and exits with 1 if one failed.

    `call(function, **options)` calls a case and returns its evidence: a text that says what the case observed.
    `passed` and `failed` are the words to print for these two results.
    """
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("names", nargs="*", metavar="CASE", help="cases to run [default: all]")
    parser.add_argument("--list", action="store_true", help="list the cases")
    parser.add_argument("--dir", type=Path, help="keep the logs of the last case's nodes in this directory")
    args = parser.parse_args()
    signal.signal(signal.SIGINT, lambda *_: sys.exit(130))
    unknown = [name for name in args.names if name not in CASES]
    if unknown:
        parser.error(f"unknown case: {', '.join(unknown)} (see --list)")
    names = args.names or list(CASES)
    if args.list:
        for name in names:
            print(f"{label(name)} {title(name)}")
    elif INSIDE:
        sys.exit(run(names, call, passed, failed))
    elif args.dir:
        args.dir.mkdir(parents=True, exist_ok=True)
        sys.exit(prepare_and_enter(args.dir.resolve()))
    else:
        with tempfile.TemporaryDirectory(prefix="palisade-") as directory:
            code = prepare_and_enter(Path(directory))
        sys.exit(code)


def prepare_and_enter(directory):
    """Prepares the directory, and runs this script again in its namespaces. Returns the exit code."""
    checkout = Path(os.environ.get("PALISADE_CHECKOUT", REPOSITORY)).resolve()
    target = Path(os.environ.get("CARGO_TARGET_DIR", checkout / "target"))
    binary = Path(os.environ.get("PALISADE_BIN", target / "release/palisade"))
    if not binary.is_file():
        sys.exit(f"there is no {binary}; run `cargo build --release -p palisade`, or set PALISADE_BIN")
    directory.chmod(0o755)
    shutil.copy(binary, directory / "palisade")
    (directory / "checkout").unlink(missing_ok=True)
    (directory / "checkout").symlink_to(checkout)
    find_python = [REPOSITORY / "tests/support/with-python", "python", "-c", "import sys; print(sys.executable)"]
    python = subprocess.check_output(find_python, text=True).strip()
    make_stubs(python, checkout / "proto", directory / "stubs")
    as_root = ["--map-root-user"] if os.geteuid() else []
    # The shell is the first process of its namespace, so it reaps orphaned processes.
    inside = ["sh", "-c", 'ip link set lo up && "$@"; exit $?', "sh", python, *sys.argv]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PALISADE")}
    environment |= {name: value for name, value in os.environ.items() if name == "PALISADE_IO_THREADS"}
    temporary = directory / "tmp"
    temporary.mkdir(exist_ok=True)
    temporary.chmod(0o777)
    environment |= {"LAB_DIR": str(directory), "TMPDIR": str(temporary), "XDG_CONFIG_HOME": str(temporary)}
    environment |= {"PALISADE_BIN": str(directory / "palisade"), "PALISADE_FULL_SCALE": "1" if IS_FULL_SCALE else ""}
    environment |= {"no_proxy": "*", "GRPC_VERBOSITY": "NONE", "GRPC_ENABLE_FORK_SUPPORT": "0"}
    return subprocess.run([*NAMESPACES, *as_root, *inside], env=environment).returncode


def make_stubs(python, protos, out):
    """Compiles the protos for Python."""
    shutil.rmtree(out, ignore_errors=True)
    out.mkdir()
    files = sorted(str(file.relative_to(protos)) for file in protos.rglob("*.proto"))
    outputs = [f"--python_out={out}", f"--grpc_python_out={out}"]
    subprocess.run([python, "-m", "grpc_tools.protoc", f"-I{protos}", *outputs, *files], check=True)


def run(names, call, passed, failed):
    """Runs the cases and prints one line for each. Returns the exit code."""
    signal.signal(signal.SIGALRM, time_out)
    counts = collections.Counter()
    for name in names:
        function, options = CASES[name]
        start = time.time()
        for retries_left in reversed(range(ATTEMPTS)):
            result, evidence = attempt(lambda: call(function, **options), passed, failed)
            if not retries_left or not (result == "ERROR" or isinstance(evidence, Disturbed)):
                break
            print(f"{label(name)} again  {evidence}", flush=True)
        counts[result] += 1
        line = " ".join(f"{title(name)} | {evidence}".split())
        print(f"{label(name)} {result:6} {time.time() - start:5.1f} s  {line}", flush=True)
    print(", ".join(f"{count} {result}" for result, count in counts.items()))
    return 1 if counts[failed] + counts["ERROR"] else 0


def attempt(case, passed, failed):
    """Runs a case once. Returns the result and its evidence."""
    signal.alarm(SECONDS_MAX)
    try:
        return passed, case()
    except Failed as error:
        return failed, error
    except Exception as error:
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if "venv" not in frame.filename]
        return "ERROR", f"{type(error).__name__} at {Path(frames[-1].filename).name}:{frames[-1].lineno}: {error}"
    finally:
        signal.alarm(0)


def time_out(*_):
    raise RuntimeError(f"the case took more than {SECONDS_MAX} s")
