# shellcheck shell=bash
# docs/secure/key-rotation.md starts the practice cluster. Keep its data in this test's directory, which is deleted afterward.
export TMPDIR=$PWD
