# shellcheck shell=bash
# Provides the protos, the Python client and gRPC for docs/fence/check/README.md.
start_dev_cluster
ln -s "$REPOSITORY/proto" proto
PATH=$("$REPOSITORY/tests/support/with-python" printenv PATH)
export PYTHONPATH=$REPOSITORY/clients/python PYTHONDONTWRITEBYTECODE=1
