"""Plays HTTP requests and commands against a cluster, and describes each result by its status and its fields.

A step is plain data, so that record.py can store it together with what a release answered:

- `name` identifies the step. A later step can use its JSON as `${name.field.0.field}`.
- `get`, `post`, `put` or `patch` is a path, and `body` the JSON of the request. `run` has the arguments of `palisade`.
- `background` leaves the command running until the end, and `stop_after` for this number of seconds.
- `needs` is `bucket` or `postgres`. The command then gets a prefix in `${bucket.url}`, or a database with the table `orders`.
- `only_status` leaves out the fields of a document whose layout may change.
- `pause` waits for this number of seconds first.
- `read` marks a step that can be repeated. That happens until the cluster has the state that the step expects.
"""

import contextlib
import functools
import json
import re
import subprocess
import time
import uuid

import databases
import store
from cluster import PROGRAM

# Programs compare the values of these fields with constants.
CONSTANTS = {"schema", "title", "verdict", "ended", "kind", "mode", "event"}
TYPES = {bool: "boolean", int: "number", float: "number", str: "string", list: "list", dict: "object"}
PLACEHOLDER = re.compile(r"\$\{([\w.]+)\}")
WAIT_SECONDS = 45


def fields(value, path=""):
    """Returns the path of each field in a JSON value, and also its type unless it is null."""
    found = {path} if value is None else {path, f"{path}: {TYPES[type(value)]}"}
    if isinstance(value, dict):
        found.update(*(fields(inner, f"{path}.{name}") for name, inner in value.items()))
    elif isinstance(value, list):
        found.update(*(fields(inner, f"{path}[]") for inner in value))
    elif isinstance(value, str) and path.rpartition(".")[2] in CONSTANTS:
        found.add(f"{path} = {value}")
    return found


def metrics(text):
    """Returns the name and type of each metric, its labels, and their values."""
    found = set(re.findall(r"^# TYPE (.*)", text, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
        for label, value in re.findall(r'(\w+)="([^"]*)"', labels):
            found.add(f"{name} {label}" if label in ("le", "version") else f"{name} {label}={value}")
    return found


def documents(text):
    """Returns the JSON documents in the output of a command, and skips other lines."""
    found, decoder = [], json.JSONDecoder()
    for start in re.finditer(r"^[{\[]", text, re.MULTILINE):
        with contextlib.suppress(ValueError):
            found.append(decoder.raw_decode(text, start.start())[0])
    return found


def read_events(response):
    """Reads server-sent events up to the second progress notification. Each becomes an object with one field, its type."""
    events, kind = [], None
    for line in iter(response.readline, b""):
        field, _, value = line.decode().strip().partition(": ")
        if field == "event":
            kind = value
        elif field == "data":
            events.append({kind: json.loads(value)})
            if sum("progress" in event for event in events) == 2:
                break
    return events


class Player(contextlib.ExitStack):
    """Plays steps against a `Cluster`. Commands run in the cluster's folder. The store of the module `store` must run."""

    def __init__(self, cluster, program=PROGRAM):
        super().__init__()
        self.cluster, self.program = cluster, program
        self.results = {"node": {"client": cluster.endpoints[0], "metrics": cluster.metrics[0], "program": str(program)}}
        self.results["bucket"] = {"url": f"s3://{store.BUCKET}/{uuid.uuid4()}"}

    def play(self, step, expected=()):
        """Returns the description of a step's result, as a set of lines."""
        time.sleep(step.get("pause", 0))
        step, deadline = self.fill(step), time.monotonic() + WAIT_SECONDS
        while True:
            described, found = self.run(step) if "run" in step else self.request(step)
            self.results[step["name"]] = found[0] if found else None
            described.update(*map(fields, found))
            is_early = step.get("read") and not described.issuperset(expected)
            is_unavailable = described & {"status 503", "status 504"}
            if not (is_early or is_unavailable) or time.monotonic() > deadline:
                return described
            time.sleep(0.2)

    def audit_fields(self):
        """Returns the fields of all lines that the nodes have written to their audit logs."""
        lines = [line for log in self.cluster.folder.glob("n?.log") for line in documents(log.read_text())]
        return set().union(*(fields(line) for line in lines if line.get("target") == "audit"))

    def fill(self, value):
        """Replaces the placeholders in a step. A placeholder that is a whole string keeps the type of its value."""
        if isinstance(value, dict):
            return {name: self.fill(inner) for name, inner in value.items()}
        if isinstance(value, list):
            return [self.fill(inner) for inner in value]
        if not isinstance(value, str):
            return value
        if whole := PLACEHOLDER.fullmatch(value):
            return self.look_up(whole[1])
        return PLACEHOLDER.sub(lambda match: str(self.look_up(match[1])), value)

    def look_up(self, path):
        value = self.results
        try:
            for name in path.split("."):
                value = value[int(name) if name.isdigit() else name]
        except (LookupError, TypeError):
            raise AssertionError(f"there is no {path}, but only {value}") from None
        return value

    def request(self, step):
        method = next(method for method in ("get", "post", "put", "patch") if method in step)
        body = json.dumps(step["body"]) if "body" in step else None
        headers = self.cluster.headers(step.get("token"))
        if method == "patch":
            headers["Content-Type"] = "application/merge-patch+json"
        with contextlib.closing(self.cluster.connect(0)) as connection:
            connection.request(method.upper(), step[method], body, headers)
            response = connection.getresponse()
            kind = response.headers.get_content_type()
            described = {f"status {response.status}", f"content type {kind}"}
            if kind == "text/event-stream":
                return described, read_events(response)
            text = response.read().decode()
        if kind == "application/openmetrics-text":
            described |= metrics(text)
        return described, [json.loads(text)] if kind.endswith("json") and not step.get("only_status") else []

    @functools.cached_property
    def postgres_environment(self):
        inherited = {name: value for name, value in self.cluster.environment.items() if not name.startswith(("PG", "DATABASE_URL"))}
        environment = inherited | {"PGHOST": self.enter_context(databases.postgres()), "PGUSER": "postgres"}
        subprocess.run(["psql", "-Xqc", "CREATE TABLE orders (id int)"], env=environment, check=True)
        return environment

    def environment(self, step):
        if step.get("needs") == "bucket":
            return store.environment(self.cluster.environment, self.cluster.folder)
        return self.postgres_environment if step.get("needs") == "postgres" else self.cluster.environment

    def run(self, step):
        command = [self.program, *map(str, step["run"])]
        options = {"cwd": self.cluster.folder, "env": self.environment(step), "stdin": subprocess.DEVNULL}
        if step.get("background"):
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, **options)
            self.callback(process.wait)
            self.callback(process.terminate)
            return {"started"}, []
        if "stop_after" in step:
            command = ["timeout", str(step["stop_after"]), *command]
        result = subprocess.run(command, capture_output=True, text=True, timeout=180, check=False, **options)
        variables = {f"variable {name}" for name in re.findall(r"^(PALISADE_\w+)=", result.stdout, re.MULTILINE)}
        return {f"exit code {result.returncode}", *variables}, documents(result.stdout)
