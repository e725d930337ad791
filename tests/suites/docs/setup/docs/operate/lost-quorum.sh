# shellcheck shell=bash
# docs/operate/lost-quorum.md starts the practice cluster. Keep its data in this test's directory, which is deleted afterward.
export TMPDIR=$PWD
