"""Runs the migrations of clients/POOLS.md with Alembic and Django, forward and backward."""

import contextlib
import itertools
import os
import re
import sqlite3
import subprocess
import sys

import psycopg
import pymysql
import pytest
from actors import built
from cluster import REPOSITORY
from stores import new_database

CLIENT = REPOSITORY / "clients/python"
PAGE = REPOSITORY / "clients/POOLS.md"
numbers = itertools.count()
DJANGO = ["django", "migrate", "--settings", "settings"]
ALEMBIC_ENV = """import os, sqlalchemy
from alembic import context
with sqlalchemy.create_engine(os.environ["URL"]).begin() as db:
    context.configure(connection=db)
    context.run_migrations()
"""
WRITE = """import os, sqlalchemy, palisade_locks
from palisade_locks.fence import PostgresFence
engine = sqlalchemy.create_engine(os.environ["URL"])
with palisade_locks.connect(ttl=60).lock("orders") as held, PostgresFence("orders").attach(engine, held), engine.begin() as db:
    db.exec_driver_sql("INSERT INTO orders VALUES (1)")
"""


def code_of(file):
    return re.search(rf"^```python\n# {file}\n(.*?)^```", PAGE.read_text(), re.DOTALL | re.MULTILINE)[1]


def with_alembic(_port, _name):
    """Returns the files, and each command with the state in which it leaves the table."""
    migration = code_of("alembic_report.py") + "\nrevision = 'a'\ndown_revision = None\n"
    files = {"alembic.ini": "[alembic]\nscript_location = .", "env.py": ALEMBIC_ENV, "versions/a.py": migration}
    return files, [(["alembic", "upgrade", "head"], "reports"), (["alembic", "downgrade", "base"], "plain")]


def django_files(database, migrations):
    settings = f"import pymysql\npymysql.install_as_MySQLdb()\nINSTALLED_APPS = ['shop']\nDATABASES = { {'default': database} }"
    first = "from django.db import migrations\nclass Migration(migrations.Migration): pass"
    files = {"settings.py": settings, "shop/__init__.py": "", "shop/migrations/__init__.py": ""}
    return files | {f"shop/migrations/{name}.py": code for name, code in ({"0001_initial": first} | migrations).items()}


def both_steps():
    return {"0002_report": code_of("django_report.py"), "0003_enforce": code_of("django_enforce.py")}


def with_django(port, name):
    database = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": port, "USER": "postgres", "NAME": name}
    states = [("0002", "reports"), ("0003", "enforces"), ("0002", "reports"), ("0001", "plain")]
    return django_files(database, both_steps()), [([*DJANGO, "shop", target], state) for target, state in states]


@pytest.fixture
def run(cluster, tmp_path):
    def run(files, arguments, url=""):
        for path, code in files.items():
            (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / path).write_text(code)
        variables = {"PYTHONPATH": os.pathsep.join([str(CLIENT), str(built("python") / "packages")]), "URL": url}
        subprocess.run([sys.executable, "-m", *arguments], cwd=tmp_path, env=cluster.environment | variables, check=True)

    return run


def state_of(db):
    try:
        db.execute("SET ROLE biller; INSERT INTO orders VALUES (2); RESET ROLE")
    except psycopg.Error as error:
        assert error.sqlstate == "PF428"
        return "enforces"
    return "reports" if db.execute("SELECT FROM pg_trigger WHERE tgrelid = 'orders'::regclass").rowcount else "plain"


@pytest.mark.parametrize("tool", [with_alembic, with_django])
def test_migrations_of_the_page_go_both_ways(tool, postgres, run):
    name = new_database(postgres[0], f"migrated{next(numbers)}")["PGDATABASE"]
    with psycopg.connect(host="127.0.0.1", port=postgres[0], user="postgres", dbname=name, autocommit=True) as db:
        if not db.execute("SELECT FROM pg_roles WHERE rolname = 'biller'").rowcount:
            db.execute("CREATE ROLE biller")
        db.execute("CREATE TABLE orders (id int); GRANT ALL ON orders TO biller")
        files, steps = tool(postgres[0], name)
        for arguments, state in steps:
            run(files, arguments, f"postgresql+psycopg://postgres@127.0.0.1:{postgres[0]}/{name}")
            assert state_of(db) == state


def test_migrations_of_the_page_skip_sqlite(run, tmp_path):
    run(django_files({"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}, both_steps()), DJANGO)
    with contextlib.closing(sqlite3.connect(tmp_path / "shop.db")) as db:
        assert db.execute("SELECT max(name) FROM django_migrations").fetchone() == ("0003_enforce",)


@pytest.mark.parametrize("tool", ["alembic", "django"])
def test_migration_protects_a_table_in_mysql(tool, mysql, run):
    name = f"migrated{next(numbers)}"
    url = f"mysql+pymysql://root@127.0.0.1:{mysql}/{name}"
    with pymysql.connect(host="127.0.0.1", port=mysql, user="root", autocommit=True) as db, db.cursor() as cursor:
        for statement in (f"CREATE DATABASE {name}", f"USE {name}", "CREATE TABLE orders (id int)"):
            cursor.execute(statement)
        if tool == "alembic":
            files, [(arguments, _), _] = with_alembic(mysql, name)
        else:
            database = {"ENGINE": "django.db.backends.mysql", "HOST": "127.0.0.1", "PORT": mysql, "USER": "root", "NAME": name}
            files, arguments = django_files(database, {"0002_report": code_of("django_report.py")}), DJANGO
        for_mysql = {path: as_for_mysql(code) for path, code in (files | {"write.py": WRITE}).items()}
        run(for_mysql, arguments, url)
        run({}, ["write"], url)
        with pytest.raises(pymysql.Error, match="palisade: "):
            cursor.execute("INSERT INTO orders VALUES (2)")


def as_for_mysql(code):
    for old, new in {
        "PostgresFence": "MysqlFence",
        "report_tables": "protect",
        ', roles=["biller"]': "",
        '"postgresql"': '"mysql"',
    }.items():
        code = code.replace(old, new)
    return code
