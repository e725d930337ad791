"""Runs the manual's recipes for DuckDB and pandas, beside old and failed runs. Needs duckdb with httpfs."""

import io
import re
import sys

import pyarrow
import pyarrow.parquet
from cluster import REPOSITORY
from store import ADDRESS, KEY, SECRET

PAGE = (REPOSITORY / "docs/fence/buckets.md").read_text()
SECRET_OF_DUCKDB = (
    f"CREATE SECRET (TYPE s3, KEY_ID '{KEY}', SECRET '{SECRET}', ENDPOINT '{ADDRESS}', URL_STYLE 'path', USE_SSL false)"
)
UPLOAD = 'for part in a b; do s3 put "$PALISADE_OUTPUT/$part.parquet" < rows; done'


def test_recipes_count_only_the_current_run(empty_lake):
    lake = empty_lake
    lake.prefix = "export"
    rows = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table({"id": range(50)}), rows)
    (lake.folder / "rows").write_bytes(rows.getvalue())
    sql, python = (re.search(rf"```{language}\n(.*?)```", PAGE, re.DOTALL)[1] for language in ("sql", "python"))
    # conda-forge builds httpfs itself, so it lacks the signature of DuckDB's makers.
    duckdb = ["duckdb", "-unsigned", "-bail", "-csv", "-noheader", "-c", "LOAD httpfs", "-c", SECRET_OF_DUCKDB, "-c"]
    recipes = [[*duckdb, sql], [sys.executable, "-c", f"{python}print(len(orders))"]]

    lake.publish(f"{UPLOAD}; exit 3", code=3)
    for recipe, error in zip(recipes, ["Could not convert", "ValueError"], strict=True):
        assert error in lake.run(*recipe, code=1)
    for _ in range(2):
        lake.publish(UPLOAD)
    lake.publish(f"{UPLOAD}; exit 3", code=3)
    assert [lake.run(*recipe).split()[-1] for recipe in recipes] == ["100", "100"]
    assert lake.run(*duckdb, f"SELECT count(*) FROM '{lake.url}/**/*.parquet'").split()[-1] == "400"
