# shellcheck shell=bash
# docs/operate/nodes.md starts the practice cluster. Keep its data in this test's directory, which is deleted afterward.
export TMPDIR=$PWD
