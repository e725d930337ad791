"""Starts private PostgreSQL, MariaDB and MySQL servers for tests. Each has its socket in a temporary folder."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from cluster import free_port, memory_folder, wait_until


@contextlib.contextmanager
def _running(command, is_ready, stop, log, **options):
    with open(log, "ab") as output, subprocess.Popen(command, stdout=output, stderr=output, **options) as server:

        def is_up():
            assert server.poll() is None, Path(log).read_text()
            return subprocess.run(is_ready, capture_output=True).returncode == 0

        try:
            wait_until(is_up, "the database accepts connections")
            yield
        finally:
            server.send_signal(stop)


def postgres():
    """Yields the folder of the socket. PALISADE_POSTGRES can name a folder with other programs than those of Debian."""
    return _postgres(5432, "")


def postgres_on_port(port):
    """Works like `postgres`, but the server also listens on this port of 127.0.0.1."""
    return _postgres(port, "127.0.0.1")


def postgres_programs():
    newest = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=shutil.which("initdb"))
    assert newest, "these tests need PostgreSQL"
    return Path(os.environ.get("PALISADE_POSTGRES") or Path(newest).parent)


@contextlib.contextmanager
def _postgres(port, address):
    programs = postgres_programs()
    # The path of a socket must be short, and the user postgres must reach it.
    with tempfile.TemporaryDirectory(dir=memory_folder() or "/tmp") as folder:
        options = {"cwd": folder}
        if os.geteuid() == 0:
            shutil.chown(folder, "postgres")
            options["user"] = "postgres"
        create = [programs / "initdb", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-sync", "--no-locale", "data"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL, **options)
        command = [programs / "postgres", "-D", "data", "-k", folder, "-p", str(port), "-h", address, "--wal_level=logical"]
        is_ready = [programs / "pg_isready", "-U", "postgres", "-h", folder, "-p", str(port)]
        with _running(command, is_ready, signal.SIGINT, f"{folder}/log", **options):
            yield folder


@contextlib.contextmanager
def postgres_standby(primary_folder, primary_port, port):
    """Runs a streaming standby on this port of 127.0.0.1, for the PostgreSQL with its socket in `primary_folder`."""
    programs = postgres_programs()
    data = f"{primary_folder}/standby-{port}"
    options = {"cwd": primary_folder, "user": Path(primary_folder).owner()}
    source = ["-U", "postgres", "-h", primary_folder, "-p", str(primary_port)]
    subprocess.run([programs / "pg_basebackup", *source, "-NR", "-c", "fast", "-D", data], check=True, **options)
    command = [programs / "postgres", "-D", data, "-k", "", "-p", str(port), "-h", "127.0.0.1"]
    is_ready = [programs / "pg_isready", "-U", "postgres", "-h", "127.0.0.1", "-p", str(port)]
    with _running(command, is_ready, signal.SIGINT, f"{data}.log", **options):
        yield
    shutil.rmtree(data)


@contextlib.contextmanager
def pgbouncer(folder, server_port, setting=""):
    """Yields the port of a PgBouncer in transaction mode, for the PostgreSQL with its socket in this folder."""
    port = free_port()
    users = Path(folder, "users.txt")
    users.write_text('"postgres" ""\n')
    settings = f"listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = trust\nauth_file = {users}"
    file = Path(folder, f"pgbouncer-{port}.ini")
    file.write_text(
        f"[databases]\n* = host={folder} port={server_port}\n[pgbouncer]\npool_mode = transaction\n{settings}\n{setting}\n"
    )
    command = [shutil.which("pgbouncer") or "/usr/sbin/pgbouncer", "--quiet", file]
    is_ready = ["pg_isready", "--quiet", "--host", "127.0.0.1", "--port", str(port), "--username", "postgres"]
    with _running(command, is_ready, signal.SIGKILL, f"{folder}/pgbouncer.log", user=Path(folder).owner()):
        yield port


@contextlib.contextmanager
def mysql(port=None, server_id=1):
    """Yields the path of the socket. The server is MariaDB, unless PALISADE_MYSQLD names the `mysqld` of MySQL.

    With a port, it also listens on 127.0.0.1. A replica needs another ID than its primary.
    """
    with mysql_folder() as folder, mysql_server(folder, port, server_id) as socket:
        yield socket


def _mysql_options(folder):
    user = ["--user=root"] if os.geteuid() == 0 else []
    # A server that starts deletes the temporary tables in its tmpdir, also those of other servers.
    return ["--no-defaults", f"--datadir={folder}/data", f"--tmpdir={folder}", *user]


@contextlib.contextmanager
def mysql_folder():
    """Yields a temporary folder with the initial data of a server."""
    with tempfile.TemporaryDirectory(dir=memory_folder() or "/tmp") as folder:
        if program := os.environ.get("PALISADE_MYSQLD"):
            create = [program, *_mysql_options(folder), "--initialize-insecure"]
        else:
            create = ["mariadb-install-db", *_mysql_options(folder), "--auth-root-authentication-method=normal", "--skip-test-db"]
        created = subprocess.run(create, capture_output=True, text=True)
        assert created.returncode == 0, created.stdout + created.stderr
        yield folder


@contextlib.contextmanager
def mysql_server(folder, port=None, server_id=1, options=(), stop=signal.SIGKILL):
    """Runs a server in a folder from `mysql_folder`, and yields the path of its socket. To restart it, stop it with SIGTERM."""
    socket = f"{folder}/socket"
    if program := os.environ.get("PALISADE_MYSQLD"):
        own = ["--mysqlx=OFF"]
    else:
        program = shutil.which("mariadbd") or "/usr/sbin/mariadbd"
        own = ["--log-bin=binlog", "--sync-binlog=1"]
    network = [f"--port={port}", "--bind-address=127.0.0.1"] if port else ["--skip-networking"]
    identity = [f"--server-id={server_id}", f"--socket={socket}", f"--pid-file={folder}/pid"]
    command = [program, *_mysql_options(folder), *own, *network, *identity, *options]
    with _running(command, ["test", "-S", socket], stop, f"{folder}/log"):
        yield socket
