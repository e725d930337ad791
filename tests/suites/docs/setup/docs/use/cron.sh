# shellcheck shell=bash
# Provides the reader's job for docs/use/cron.md.
start_dev_cluster
write_script report.sh 'echo writing the report'
# Both starts of the page must belong to the same scheduled time, so it runs at noon.
export TZ=NOON$((10#$(date -u +%H) - 12))
