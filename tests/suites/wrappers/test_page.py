"""Compiles the Go and Java migrations in clients/POOLS.md. python/test_migrations.py runs the Python ones."""

import os
import re
import subprocess
from pathlib import Path

from cluster import REPOSITORY, TARGET

CLIENTS = REPOSITORY / "clients"
GO_MODULE = f"""module page
go 1.19
require palisade.example/palisade v0.0.0
replace palisade.example/palisade => "{CLIENTS / "go"}"
"""
GO_PROGRAM = """package page
import ("context"; "database/sql"; "palisade.example/palisade")
func migrate(ctx context.Context, db *sql.DB) (err error) {
BLOCK
return err
}
"""
JAVA_PROGRAM = """import java.util.List;
import palisade.*;
class Page {
    void migrate(java.sql.Connection db) throws Exception {
BLOCK
    }
}
"""


def block(language: str) -> str:
    [code] = re.findall(rf"^```{language}\n(.*?)^```", (CLIENTS / "POOLS.md").read_text(), re.DOTALL | re.MULTILINE)
    return code


def test_go_migrations_of_the_page_compile(tmp_path: Path) -> None:
    (tmp_path / "go.mod").write_text(GO_MODULE)
    (tmp_path / "page.go").write_text(GO_PROGRAM.replace("BLOCK", block("go")))
    variables = {"GOCACHE": str(TARGET.resolve() / "tmp/go-cache"), "GOPROXY": "off", "GOTOOLCHAIN": "local"}
    subprocess.run(["go", "build"], cwd=tmp_path, env=os.environ | variables, check=True)


def test_java_migrations_of_the_page_compile(tmp_path: Path) -> None:
    (tmp_path / "Page.java").write_text(JAVA_PROGRAM.replace("BLOCK", block("java")))
    options = ["-encoding", "UTF-8", "-d", ".", "-sourcepath", str(CLIENTS / "java/src/main/java")]
    subprocess.run(["javac", *options, "Page.java"], cwd=tmp_path, check=True)
