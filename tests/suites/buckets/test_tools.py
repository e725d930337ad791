"""Runs the manual's commands, and drills jobs that write with other people's tools."""

import re

import pytest
from cluster import REPOSITORY
from store import ADDRESS

PAGE = (REPOSITORY / "docs/fence/buckets.md").read_text()
FREEZE = '[ "$PALISADE_DRILL" != first ] || kill -STOP 0'
BOTO3 = """
import boto3, os, sys
bucket, key = sys.argv[1].removeprefix("s3://").split("/", 1)
boto3.client("s3").put_object(Bucket=bucket, Key=f"{key}/part", Body=os.environ["PALISADE_TOKEN"])
"""
PYARROW = f"""
import os, sys, pyarrow, pyarrow.dataset, pyarrow.fs
s3 = pyarrow.fs.S3FileSystem(endpoint_override="http://{ADDRESS}", region="us-east-1")
table = pyarrow.table({{"token": [os.environ["PALISADE_TOKEN"]]}})
path = sys.argv[1].removeprefix("s3://")
pyarrow.dataset.write_dataset(table, path, filesystem=s3, format="csv", existing_data_behavior="overwrite_or_ignore")
"""
RCLONE = 'rclone rcat --s3-provider Other --s3-env-auth --s3-no-check-bucket --s3-endpoint "$AWS_ENDPOINT_URL"'
# Each command writes its token below $TARGET, into the object with this name.
TOOLS = {
    "boto3": ('python -c "$BOTO3" "$TARGET"', "part"),
    "pyarrow": ('python -c "$PYARROW" "$TARGET"', "part-0.csv"),
    "rclone": (f'echo $PALISADE_TOKEN | {RCLONE} ":s3:${{TARGET#s3://}}/part"', "part"),
}


def drill(lake, script, code):
    command = ["palisade", "drill", lake.lock, "--publish", lake.url, "--after", "60s", "--", "sh", "-ec", script]
    output = lake.run(*command, code=code, BOTO3=BOTO3, PYARROW=PYARROW)
    return output, *re.findall(r"holder acquired \S+ token (\d+)", output)


@pytest.mark.parametrize("tool", TOOLS)
def test_drill_passes_with_the_output_and_fails_with_a_fixed_path(lake, tool):
    write, name = TOOLS[tool]
    output, _, second = drill(lake, f'TARGET="$PALISADE_OUTPUT"; {FREEZE}; {write}', code=0)
    assert "REJECTED" in output
    assert second in lake.read(f"runs/{lake.current()}/{name}")
    output, first, _ = drill(lake, f"TARGET={lake.url}/fixed; {FREEZE}; {write}", code=1)
    assert "wrote nothing to $PALISADE_OUTPUT" in output
    assert first in lake.read(f"fixed/{name}")


def test_drill_of_a_short_job_holds_its_publication_back(lake):
    _, _, second = drill(lake, lake.JOB, code=0)
    assert lake.current() == int(second)
    assert "bucket" in lake.cluster.run("incidents", lake.lock, "-o", "json")


def test_drill_proves_nothing_if_the_job_or_the_store_fails(lake):
    assert "INCONCLUSIVE" in drill(lake, '[ "$PALISADE_DRILL" = second ]', code=2)[0]
    lake.write("current", "junk")
    assert "damaged" in drill(lake, lake.JOB, code=2)[0]


def test_commands_of_the_page(lake):
    lake.prefix = "export"
    (lake.folder / "out").mkdir()
    (lake.folder / "out/orders.csv").write_text("7,paid\n")
    outputs = [lake.run("bash", "-euo", "pipefail", "-c", block) for block in re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)]
    assert (lake.folder / f"in/{lake.current()}/orders.csv").read_text() == "7,paid\n"
    assert re.search(r"^runs/\d+$", outputs[1], re.MULTILINE)
