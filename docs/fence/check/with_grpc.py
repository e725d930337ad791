"""Starts the service of orders.py, and checks sequencers with plain gRPC: python3 with_grpc.py PORT CONTEXT_FILE

The principal of the context needs no rights. This program uses only the first node, so give it a load balancer.
"""

import functools
import json
import sys
from pathlib import Path
from typing import Any

import grpc  # type: ignore[import-untyped]
from orders import LOCK, Hold, serve
from palisade.v1 import fence_pb2, lock_service_pb2_grpc, types_pb2  # type: ignore[import-not-found]

# A check changes nothing, so gRPC can repeat it until the cluster has a new leader.
RETRY_POLICY = {
    "retryableStatusCodes": ["UNAVAILABLE", "RESOURCE_EXHAUSTED"],
    "maxAttempts": 5,
    "initialBackoff": "0.2s",
    "maxBackoff": "2s",
    "backoffMultiplier": 2,
}


@functools.lru_cache(maxsize=1)
def connect(context_text: str) -> Any:
    context = json.loads(context_text)
    credentials = grpc.composite_channel_credentials(
        grpc.ssl_channel_credentials(context["authority"].encode()),
        grpc.access_token_call_credentials(context["token"]),
    )
    options = [
        ("grpc.service_config", json.dumps({"methodConfig": [{"name": [{}], "retryPolicy": RETRY_POLICY}]})),
        # By default, gRPC waits up to 120 s before it connects again after an outage.
        ("grpc.max_reconnect_backoff_ms", 2000),
    ]
    if server_name := context.get("server_name"):
        options.append(("grpc.ssl_target_name_override", server_name))
    return lock_service_pb2_grpc.LockServiceStub(grpc.secure_channel(context["endpoints"][0], credentials, options))


def check(sequencer: str) -> Hold:
    # A key rotation replaces the file.
    service = connect(Path(sys.argv[2]).read_text())
    result = service.CheckSequencer(fence_pb2.CheckSequencerRequest(sequencer=sequencer, lock=LOCK), timeout=10).result
    state = fence_pb2.CheckResult.State.Name(result.state).removeprefix("STATE_").lower()
    return Hold(state, result.message, result.token, result.slot, is_exclusive=result.mode == types_pb2.MODE_EXCLUSIVE)


serve(int(sys.argv[1]), check)
