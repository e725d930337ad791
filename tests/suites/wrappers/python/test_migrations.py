"""Runs the migrations of FENCING.md with Alembic and Django, and then writes to the table that they have protected."""

import contextlib
import itertools
import os
import re
import subprocess
import sys

import psycopg
import pymysql
import pytest
from actors import built
from cluster import REPOSITORY

CLIENT = REPOSITORY / "clients/python"
numbers = itertools.count()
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
    return re.search(rf"^```python\n# {file}\n(.*?)^```", (CLIENT / "FENCING.md").read_text(), re.DOTALL | re.MULTILINE)[1]


def with_alembic(_store, _port, _user, _name):
    migration = code_of("alembic_migration.py") + "\nrevision = 'a'\ndown_revision = None\n"
    files = {"alembic.ini": "[alembic]\nscript_location = .", "env.py": ALEMBIC_ENV, "versions/a.py": migration}
    return files, ["-m", "alembic", "upgrade", "head"]


def with_django(store, port, user, name):
    database = {"ENGINE": f"django.db.backends.{store}", "HOST": "127.0.0.1", "PORT": port, "USER": user, "NAME": name}
    settings = f"import pymysql\npymysql.install_as_MySQLdb()\nINSTALLED_APPS = ['shop']\nDATABASES = { {'default': database} }"
    files = {"settings.py": settings, "shop/migrations/0002_fence.py": code_of("django_migration.py")}
    first = "from django.db import migrations\nclass Migration(migrations.Migration): pass"
    files |= {"shop/__init__.py": "", "shop/migrations/__init__.py": "", "shop/migrations/0001_initial.py": first}
    return files, ["-m", "django", "migrate", "--settings", "settings"]


@pytest.mark.parametrize("tool", [with_alembic, with_django])
@pytest.mark.parametrize("server", ["postgresql", "mysql"])
def test_migration_protects_a_table(server, tool, request, cluster, tmp_path):
    is_mysql = server == "mysql"
    port = request.getfixturevalue("mysql") if is_mysql else request.getfixturevalue("postgres")[0]
    driver, user = (pymysql, "root") if is_mysql else (psycopg, "postgres")
    name = f"migrated{next(numbers)}"

    def execute(sql, **database):
        with contextlib.closing(driver.connect(host="127.0.0.1", port=port, user=user, autocommit=True, **database)) as db:
            db.cursor().execute(sql)

    database = {"database" if is_mysql else "dbname": name}
    execute(f"CREATE DATABASE {name}")
    execute("CREATE TABLE orders (id int)", **database)
    files, command = tool(server, port, user, name)
    for path, code in (files | {"write.py": WRITE}).items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        for_mysql = code.replace("PostgresFence", "MysqlFence").replace("protect_tables", "protect")
        (tmp_path / path).write_text(for_mysql if is_mysql else code)
    packages = os.pathsep.join([str(CLIENT), str(built("python") / "packages")])
    variables = {"PYTHONPATH": packages, "URL": f"{server}+{driver.__name__}://{user}@127.0.0.1:{port}/{name}"}
    for arguments in (command, ["write.py"]):
        subprocess.run([sys.executable, *arguments], cwd=tmp_path, env=cluster.environment | variables, check=True)
    with pytest.raises(driver.Error, match="palisade: "):
        execute("INSERT INTO orders VALUES (2)", **database)
