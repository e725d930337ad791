"""What a user has: a database with the table `orders`, a lock for it, and the program `palisade`."""

import contextlib
import itertools
import json
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest
from cluster import PROGRAM
from databases import postgres_programs

numbers = itertools.count()


@dataclass
class Server:
    folder: str
    port: int

    def connect(self, database="postgres", user="postgres", **more):
        return psycopg.connect(host=self.folder, port=self.port, user=user, dbname=database, autocommit=True, **more)

    def sql(self, statement, database="postgres", user="postgres"):
        """Returns the first column of the first result."""
        with self.connect(database, user) as db:
            cursor = db.execute(statement)
            return [row[0] for row in cursor.fetchall()] if cursor.description else None

    def write(self, name, text):
        """Writes a file that only the server may read."""
        path = Path(self.folder, name)
        path.write_text(text)
        path.chmod(0o600)
        shutil.chown(path, Path(self.folder).owner())
        return path


class Site(contextlib.ExitStack):
    def __init__(self, cluster, server):
        super().__init__()
        self.cluster, self.server = cluster, server
        self.name = self.lock = f"site{next(numbers)}"
        self.home = cluster.folder / self.name
        self.home.mkdir()
        inherited = {name: value for name, value in cluster.environment.items() if not name.startswith(("PG", "DATABASE_URL"))}
        database = {"PGHOST": server.folder, "PGPORT": str(server.port), "PGUSER": "postgres", "PGDATABASE": self.name}
        self.environment = inherited | database | {"HOME": str(self.home), "PATH": f"{postgres_programs()}:{inherited['PATH']}"}
        server.sql(f"CREATE DATABASE {self.name}")
        self.sql("GRANT ALL ON SCHEMA public TO PUBLIC")
        self.sql("CREATE TABLE orders AS SELECT 0 AS run; GRANT ALL ON orders TO PUBLIC", "owner")

    def sql(self, statement, user="postgres"):
        return self.server.sql(statement, self.name, user)

    def connect(self, **more):
        return self.enter_context(contextlib.closing(self.server.connect(self.name, **more)))

    def start(self, *words, **variables):
        """Starts `palisade`. It is killed at the end of the test."""
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "stdin": subprocess.PIPE}
        command = [PROGRAM, *words]
        process = self.enter_context(subprocess.Popen(command, env=self.environment | variables, text=True, **pipes))
        self.callback(process.kill)
        return process

    def run(self, *words, **variables):
        process = self.start(*words, **variables)
        stdout, stderr = process.communicate(timeout=120)
        return subprocess.CompletedProcess(words, process.returncode, stdout, stderr)

    def must(self, *words, **variables):
        done = self.run(*words, **variables)
        assert done.returncode == 0, done.stdout + done.stderr
        return done

    def tool(self, *command, input="", **variables):
        """Runs another program, which must succeed, and returns its output."""
        environment = self.environment | variables
        return subprocess.run(command, input=input, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout

    def protect(self, *more, **variables):
        return self.must("fence", "protect", "orders", "--lock", self.lock, *more, **variables)

    def status(self, **variables):
        return json.loads(self.run("fence", "status", "-o", "json", **variables).stdout)

    def fenced(self, *command, **variables):
        return self.run("lock", self.lock, "--fence", "postgres", "--", *command, **variables)

    def assert_writes(self, **variables):
        done = self.fenced(*psql("UPDATE orders SET run = run + 1"), **variables)
        assert (done.returncode, done.stdout, done.stderr) == (0, "UPDATE 1\n", "")

    def assert_refused(self, statement, user="postgres"):
        with pytest.raises(psycopg.Error, match="has no token"):
            self.sql(statement, user)

    def assert_not_started(self, cause, **variables):
        done = self.fenced("echo", "started", **variables)
        assert (done.returncode, done.stdout) == (125, "")
        assert cause in done.stderr
        return done.stderr


def psql(statement):
    # Debian's `psql` is a slow script that starts this program.
    program = max(Path("/usr/lib/postgresql").glob("*/bin/psql"), default="psql")
    return [str(program), "-XAt", "-v", "ON_ERROR_STOP=1", "-c", statement]
