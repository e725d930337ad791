# shellcheck shell=bash
# Provides the reader's programs for docs/fence/fence-command.md.
start_dev_cluster
write_script power-off.sh true
write_script serve 'echo serving'
