# shellcheck shell=bash
# Provides the reader's job for docs/use/cron.md.
start_dev_cluster
write_script report.sh 'echo writing the report'
# The page needs the same date twice, also around midnight.
date() { command date --date=2027-01-15 "$@"; }
