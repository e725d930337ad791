"""Type-checks the Rust examples and guides of the last release against the current crates.

It calls rustc with the crates that `cargo check` has written, so it compiles no dependency a second time.
"""

import json
import shutil
import subprocess
from pathlib import Path

import manual
import pytest
from cluster import REPOSITORY
from releases import LAST, source

HERE = Path(__file__).parent
EXAMPLES = ["examples", "crates/fence/examples"]
# The blocks in the guides of the adapters show no imports.
IMPORTS = """
use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{HttpClient, HttpConnector};
use palisade_fence::adapters::{FenceStore, file::*, object::*, postgres::PostgresMarks, redis::RedisMarks};
use palisade_fence::adapters::{sled::SledMarks, sqlite::SqliteResource};
use palisade_fence::admit::{HighWaterMark, MarkKey, Step};
use palisade_fence::{HeldLock, Token, error::FenceError, fence::Fence};
use redis::Connection;
use sled::{Tree, transaction::{TransactionError, Transactional, abort}};
use tokio_postgres::{Client, Transaction};
type Failure = Box<dyn std::error::Error>;

#[derive(Debug, Default)]
struct ReqwestConnector;
impl HttpConnector for ReqwestConnector {
    fn connect(&self, _: &object_store::ClientOptions) -> object_store::Result<HttpClient> { loop {} }
}
"""


def cargo(*arguments):
    return subprocess.check_output(["cargo", *arguments, "--locked", "--all-features"], cwd=REPOSITORY, text=True)


@pytest.fixture(scope="module")
def crates():
    """Returns the options that give rustc the crates of the workspace, and the dependencies of its examples."""
    metadata = json.loads(cargo("metadata", "--format-version=1", "--filter-platform=host-tuple"))
    owners = {package["id"] for package in metadata["packages"] if package["name"] in ("palisade", "palisade-fence")}
    names = {use["pkg"]: use["name"] for node in metadata["resolve"]["nodes"] if node["id"] in owners for use in node["deps"]}
    options = set()
    output = cargo("check", "--workspace", "--examples", "--message-format=json-render-diagnostics")
    for message in map(json.loads, output.splitlines()):
        if message["reason"] != "compiler-artifact":
            continue
        files = message["filenames"]
        options.add(f"-Ldependency={Path(files[0]).parent}")
        # A crate that a build script uses is compiled a second time, and that copy has an `.rlib`.
        is_library = message["target"]["kind"] in (["lib"], ["proc-macro"]) and not any(file.endswith(".rlib") for file in files)
        if is_library and message["package_id"] in names:
            options.add(f"--extern={names[message['package_id']]}={files[0]}")
    return sorted(options)


def check(crates, path, folder):
    command = ["rustc", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--cap-lints=allow", "--out-dir", folder]
    done = subprocess.run([*command, *crates, path], cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_examples_compile(crates, tmp_path):
    for folder in EXAMPLES:
        shutil.copytree(source(LAST) / folder, tmp_path / folder)
    # The one exception: this file uses internal crates to build services that are wrong on purpose.
    shutil.copy(REPOSITORY / "examples/fenced_service/wrong.rs", tmp_path / "examples/fenced_service")
    programs = [path for folder in EXAMPLES for pattern in ("*.rs", "*/main.rs") for path in (tmp_path / folder).glob(pattern)]
    assert len(programs) > 10
    for path in programs:
        check(crates, path, tmp_path)


def test_code_of_the_guides_compiles(crates, tmp_path):
    """The blocks of the fence's other guides are excerpts of the examples."""
    programs = manual.blocks(manual.page("crates/client/README.md"), "rust")
    guides = sorted(source(LAST).glob("crates/fence/src/adapters/*.md"))
    functions = [IMPORTS + block for guide in guides for block in manual.blocks(guide.read_text(), "rust")]
    assert programs and functions
    modules = [f"mod block_{number} {{\n{code}}}\n" for number, code in enumerate(programs + functions)]
    (tmp_path / "guides.rs").write_text("".join(modules))
    check(crates, tmp_path / "guides.rs", tmp_path)


def test_calls_in_the_prose_of_the_guides_compile(crates, tmp_path):
    check(crates, HERE / "prose.rs", tmp_path)
