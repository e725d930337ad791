"""Checks that the comparison of Rust crates finds exactly the additions that break a program."""

import os
import subprocess

import pytest
import rust_api

BREAKING = [
    ("pub struct A { pub a: u8 }", "pub struct A { pub a: u8, pub b: u8 }", "sample::A has gained b"),
    ("pub struct A(pub u8);", "pub struct A(pub u8, pub u8);", "sample::A has gained 1"),
    ("pub struct A {}", "pub struct A { pub a: u8 }", "sample::A has gained a"),
    ("pub struct A;", "pub struct A { pub a: u8 }", "sample::A has gained a"),
    ("pub enum A { B }", "pub enum A { B, C }", "sample::A has gained C"),
    ("pub enum A { B { c: u8 } }", "pub enum A { B { c: u8, d: u8 } }", "sample::A::B has gained d"),
    ("#[non_exhaustive] pub enum A { B }", "#[non_exhaustive] pub enum A { B(u8) }", "sample::A::B has gained 0"),
    ("mod m { pub enum A { B } } pub use m::*;", "mod m { pub enum A { B, C } } pub use m::*;", "sample::A has gained C"),
    (
        "pub struct A { pub a: u8 }",
        "pub struct A { pub a: u8, b: u8 }",
        "sample::A has gained #[non_exhaustive] or a hidden member",
    ),
    ("pub enum A { B }", "#[non_exhaustive] pub enum A { B }", "sample::A has gained #[non_exhaustive] or a hidden member"),
    ("pub enum A { B }", "pub enum A { B, #[doc(hidden)] C }", "sample::A has gained #[non_exhaustive] or a hidden member"),
]
HARMLESS = [
    ("#[non_exhaustive] pub struct A { pub a: u8 }", "#[non_exhaustive] pub struct A { pub a: u8, pub b: u8 }"),
    ("#[non_exhaustive] pub enum A { B }", "#[non_exhaustive] pub enum A { B, C }"),
    ("pub enum A { #[non_exhaustive] B { c: u8 } }", "pub enum A { #[non_exhaustive] B { c: u8, d: u8 } }"),
    ("pub struct A { a: u8 }", "pub struct A { a: u8, pub b: u8 }"),
    ("pub struct A;", "pub struct A; pub struct B; impl A { pub fn c() {} }"),
]


def names(code, folder):
    options = ["--crate-name=sample", "--edition=2024", "-Zunstable-options", "--output-format=json"]
    command = ["rustdoc", "-", *options, "--out-dir", folder / "doc"]
    subprocess.run(command, input=code, text=True, env=os.environ | {"RUSTC_BOOTSTRAP": "1"}, check=True)
    return rust_api.read_names(folder, ["sample"])


@pytest.mark.parametrize(("released", "current", "finding"), BREAKING)
def test_rust_addition_that_breaks_a_program_is_found(released, current, finding, tmp_path):
    assert rust_api.grown_types(names(released, tmp_path), names(current, tmp_path)) == [finding]


@pytest.mark.parametrize(("released", "current"), HARMLESS)
def test_rust_addition_that_breaks_no_program_passes(released, current, tmp_path):
    before, after = names(released, tmp_path), names(current, tmp_path)
    assert rust_api.grown_types(before, after) == []
    assert set(before) < set(after)
