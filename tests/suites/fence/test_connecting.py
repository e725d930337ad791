"""`palisade` finds and checks the database as psql does. Each `assert_writes` connects with both programs."""

import contextlib
import subprocess
from urllib.parse import quote

import databases
import pytest
from cluster import free_port, wait_until

PASSWORD = "se:cr'et/@\\x"


@pytest.fixture(scope="module", autouse=True)
def _roles(server):
    password = PASSWORD.replace("'", "''")
    server.sql(f"""CREATE ROLE remote LOGIN PASSWORD '{password}' IN ROLE owner;
        CREATE ROLE encrypted LOGIN PASSWORD '{password}' IN ROLE owner; CREATE ROLE certified LOGIN IN ROLE owner""")


@pytest.fixture
def remote(site):
    site.protect()
    site.environment |= {"PGHOST": "127.0.0.1", "PGUSER": "remote"}
    return site


def test_password_comes_from_each_place(remote):
    remote.assert_not_started("the server asks for a password")
    remote.assert_writes(PGPASSWORD=PASSWORD)
    port, escaped = remote.server.port, PASSWORD.replace("\\", "\\\\").replace(":", "\\:")
    url = f"postgresql+psycopg://remote:{quote(PASSWORD, safe='')}@127.0.0.1:{free_port()},127.0.0.1:{port}/{remote.name}?pool=5"
    remote.must("fence", "status", DATABASE_URL=url, PGHOST="/nowhere", PGUSER="nobody")
    (remote.home / ".pg_service.conf").write_text(f"[shop]\nhost=127.0.0.1\npassword={PASSWORD}\n")
    remote.assert_writes(PGSERVICE="shop", PGHOST="/nowhere")
    file = remote.home / ".pgpass"
    file.write_text(f"other:*:*:*:wrong\n127.0.0.1:{port}:*:remote:{escaped}\n")
    file.chmod(0o644)
    remote.assert_not_started("others can read it")
    file.chmod(0o600)
    remote.assert_writes()


def test_errors_name_the_cause_and_hide_the_password(remote):
    start = f"postgres://remote:hidden@127.0.0.1:{remote.server.port}"
    for cause, variables in [
        ('password authentication failed for user "remote"', {"DATABASE_URL": f"{start}/{remote.name}"}),
        ("Connection refused", {"PGPORT": str(free_port()), "PGPASSWORD": "hidden"}),
        ('database "nothing" does not exist', {"PGDATABASE": "nothing", "PGPASSWORD": PASSWORD}),
        ("has its own `options`", {"DATABASE_URL": f"{start}/{remote.name}?options=-cx%3D1"}),
        ("DATABASE_URL is invalid", {"DATABASE_URL": "postgres://remote:hidden/x@127.0.0.1/shop"}),
        ('its parameter "sslidentity"', {"DATABASE_URL": f"{start}/{remote.name}?sslidentity=hidden"}),
        ("could not read the sslrootcert", {"DATABASE_URL": f"{start}/{remote.name}?ssl=verify-full", "PGSSLMODE": "disable"}),
        ("the setting sslcrl", {"PGSSLCRL": "revoked.crl"}),
        ("sslmode must be", {"PGSSLMODE": "verify_full"}),
    ]:
        assert "hidden" not in remote.assert_not_started(cause, **variables)


@contextlib.contextmanager
def pgbouncer(server, setting):
    with databases.pgbouncer(server.folder, server.port, setting) as port:
        yield {"PGHOST": "127.0.0.1", "PGPORT": str(port)}


@pytest.mark.parametrize("setting", ["", "ignore_startup_parameters = options"])
def test_pooler_that_loses_the_token_is_named(site, setting):
    with pgbouncer(site.server, setting) as pooled:
        site.protect(**pooled)
        site.assert_not_started("a pooler such as PgBouncer", **pooled)
        if setting:
            job = site.fenced("psql", "-X", "-h", "127.0.0.1", "-p", pooled["PGPORT"], "-c", "DELETE FROM orders")
            assert "sudo or a pooler" in job.stderr


@pytest.fixture(scope="module")
def certificates(cluster):
    """`plain` and `own` are made as in PostgreSQL's manual: with version 1 or self-signed, and with only a common name."""
    folder = cluster.folder / "certificates"
    folder.mkdir()
    script = """
        new() { name=$1; shift; openssl req -new -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout $name.key "$@"; }
        sign() { name=$1; shift; openssl x509 -req -in $name.csr -CA root.crt -CAkey root.key -CAcreateserial -out $name.crt "$@"; }
        for name in root other; do new $name -x509 -subj /CN=root -out $name.crt; done
        new own -x509 -subj /CN=localhost -out own.crt
        for name in plain expired named; do new $name -subj /CN=localhost -out $name.csr; done
        new client -subj /CN=certified -out client.csr
        echo subjectAltName=DNS:db.test > names
        sign plain; sign client; sign expired -days -1; sign named -extfile names"""
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True, capture_output=True)
    return folder


@contextlib.contextmanager
def serving(server, certificates, name, version="TLSv1.3"):
    def configure(settings):
        [before] = server.sql("SELECT pg_conf_load_time()")
        for setting, value in settings.items():
            server.sql(f"ALTER SYSTEM SET {setting} = '{value}'")
        server.sql("SELECT pg_reload_conf()")
        wait_until(lambda: server.sql("SELECT pg_conf_load_time()") != [before], "the server has read its settings")

    for source, target in [(f"{name}.crt", "server.crt"), (f"{name}.key", "server.key"), ("root.crt", "root.crt")]:
        server.write(f"data/{target}", (certificates / source).read_text())
    configure({"ssl": "on", "ssl_ca_file": "root.crt", "ssl_max_protocol_version": version})
    try:
        yield
    finally:
        configure({"ssl": "off"})


@pytest.mark.parametrize(
    ("name", "root", "host", "version"),
    [("plain", "root", "localhost", "TLSv1.2"), ("own", "own", "localhost", "TLSv1.3"), ("named", "root", "db.test", "TLSv1.3")],
)
def test_certificate_is_checked_as_the_mode_says(remote, certificates, name, root, host, version):
    remote.environment |= {"PGUSER": "encrypted", "PGPASSWORD": PASSWORD, "PGHOST": host, "PGHOSTADDR": "127.0.0.1"}
    right, wrong = (str(certificates / f"{file}.crt") for file in (root, "other"))
    remote.assert_not_started("does not support TLS", PGSSLMODE="require")
    with serving(remote.server, certificates, name, version):
        remote.assert_not_started("pg_hba.conf rejects", PGSSLMODE="disable")
        for mode in ("allow", "prefer", "require"):
            remote.assert_writes(PGSSLMODE=mode)
        remote.assert_writes(PGSSLMODE="verify-full", PGSSLROOTCERT=right, PGCHANNELBINDING="require")
        remote.assert_writes(PGSSLMODE="verify-ca", PGSSLROOTCERT=right, PGHOST="another")
        another = "localhost" if name == "named" else "another"
        remote.assert_not_started("invalid peer certificate", PGSSLMODE="verify-full", PGSSLROOTCERT=right, PGHOST=another)
        for mode in ("require", "verify-ca", "verify-full"):
            remote.assert_not_started("invalid peer certificate", PGSSLMODE=mode, PGSSLROOTCERT=wrong)
        remote.assert_not_started("invalid peer certificate", PGSSLROOTCERT="system")
        remote.assert_not_started("could not read the sslrootcert", PGSSLMODE="verify-ca")


def test_client_certificate_works_and_expired_server_does_not(remote, certificates):
    remote.environment |= {"PGSSLCERT": str(certificates / "client.crt"), "PGSSLKEY": str(certificates / "client.key")}
    with serving(remote.server, certificates, "expired"):
        remote.assert_writes(PGUSER="certified", PGSSLMODE="require")
        remote.assert_not_started("invalid peer certificate", PGSSLMODE="verify-ca", PGSSLROOTCERT=str(certificates / "root.crt"))
