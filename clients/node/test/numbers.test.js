// Compares the constants of the client with the numeric rules in clients/vectors.json.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import * as acquisition from "../lib/acquisition.js";
import * as options from "../lib/arguments.js";
import * as backlog from "../lib/backlog.js";
import * as calls from "../lib/calls.js";
import * as checkQueue from "../lib/check-queue.js";
import * as client from "../lib/client.js";
import * as cluster from "../lib/cluster.js";
import * as decide from "../lib/decide.js";
import * as claims from "../lib/fence/claims.js";
import * as holder from "../lib/fence/holder.js";
import * as holderPoll from "../lib/holder-poll.js";
import * as input from "../lib/input.js";
import * as members from "../lib/members.js";
import * as names from "../lib/names.js";
import * as once from "../lib/once.js";
import * as outage from "../lib/outage.js";
import * as poller from "../lib/poller.js";
import * as selfWait from "../lib/self-wait.js";
import * as session from "../lib/session.js";
import * as slowNode from "../lib/slow-node.js";
import * as transport from "../lib/transport.js";

const CONSTANTS = {
  ttl_default_ms: client.TTL_DEFAULT_MS,
  ttl_min_ms: client.TTL_MIN_MS,
  ttl_max_ms: client.TTL_MAX_MS,
  call_timeout_ms: cluster.CALL_TIMEOUT_MS,
  zero_timeout_wait_ms: cluster.CALL_TIMEOUT_MS,
  confirm_wait_ms: client.CONFIRM_MS,
  cleanup_wait_ms: client.CLEANUP_WAIT_MS,
  locks_per_request_max: options.LOCKS_MAX,
  observed_locks_max: holderPoll.OBSERVED_LOCKS_MAX,
  outage_warning_ms: outage.OUTAGE_WARNING_MS,
  self_wait_warning_ms: selfWait.SELF_WAIT_MS,
  hold_max_min_ms: options.HOLD_MAX_RANGE_MS.min,
  hold_max_max_ms: options.HOLD_MAX_RANGE_MS.max,
  hold_max_drift_percent: acquisition.HOLD_MAX_DRIFT_PERCENT,
  lease_tick_ms: poller.TICK_MS,
  linger_ms: session.LINGER_MS,
  linger_ttl_max_ms: session.LINGER_TTL_MAX_MS,
  pause_report_timeout_ms: poller.PAUSE_REPORT.timeout,
  batch_requests_max: backlog.REQUESTS_MAX,
  batch_acquires_max: backlog.ACQUIRES_MAX,
  batch_releases_max: backlog.RELEASES_MAX,
  batch_bytes_max: backlog.BATCH_BYTES_MAX,
  batch_retry_ms: backlog.RETRY_MS,
  stuck_min_ms: decide.STUCK_MIN_MS,
  hedge_delay_max_ms: cluster.HEDGE_DELAY_MAX_MS,
  copies_max: cluster.COPIES_MAX,
  balancer_copies_max: cluster.BALANCER_COPIES_MAX,
  refusal_ms: cluster.REFUSAL_MAX_MS,
  accepted_ms: cluster.ACCEPTED_MS,
  election_patience_ms: cluster.ELECTION_PATIENCE_MS,
  balancer_patience_ms: cluster.BALANCER_PATIENCE_MS,
  reads_max: calls.OPEN_MAX,
  connect_timeout_ms: transport.CONNECT_TIMEOUT_MS,
  address_timeout_ms: transport.ADDRESS_TIMEOUT_MS,
  idle_connections_max: transport.IDLE_CONNECTIONS_MAX,
  idle_timeout_ms: transport.IDLE_TIMEOUT_MS,
  response_bytes_max: transport.RESPONSE_BYTES_MAX,
  text_bytes_max: input.TEXT_BYTES_MAX,
  learned_addresses_max: members.LEARNED_MAX,
  follow_interval_ms: members.FOLLOW_INTERVAL_MS,
  settled_ms: members.SETTLED_MS,
  move_delay_min_ms: members.MOVE_DELAY_MIN_MS,
  move_delay_max_ms: members.MOVE_DELAY_MAX_MS,
  standby_interval_ms: members.STANDBY_INTERVAL_MS,
  standby_ttl_max_ms: poller.STANDBY_TTL_MAX_MS,
  dns_prompt_ms: names.PROMPT_MS,
  dns_recent_ms: names.RECENT_MS,
  dns_prefetch_ms: names.PREFETCH_INTERVAL_MS,
  check_requests_max: checkQueue.REQUESTS_MAX,
  check_items_max: checkQueue.ITEMS_MAX,
  check_bytes_max: checkQueue.BYTES_MAX,
  slow_abandoned_ms: slowNode.ABANDONED_MS,
  slow_ms: slowNode.SLOW_MS,
  slow_quiet_ms: slowNode.QUIET_MS,
  slow_patience_ms: slowNode.PATIENCE_MS,
  slow_fast_requests: slowNode.FAST_REQUESTS,
  slow_probes: slowNode.PROBES,
  slow_probes_timeout_ms: slowNode.PROBES_TIMEOUT_MS,
  once_keys_max: once.KEYS_MAX,
  once_key_bytes_max: once.KEY_BYTES_MAX,
  once_record_bytes_max: once.RECORD_BYTES_MAX,
  once_record_patience_ms: once.RECORDING_MS_MAX,
  fence_report_wait_ms: holder.REPORT_WAIT_MS,
  fence_report_timeout_ms: holder.REPORT_MS,
  fence_spare_wait_ms: claims.BORROW_MS,
  fence_short_spare_wait_ms: claims.SHORT_BORROW_MS,
  fence_pool_full_ms: claims.FULL_MS,
};

test("each numeric rule that applies has its value in the code", () => {
  const { numbers } = JSON.parse(readFileSync(new URL("../../vectors.json", import.meta.url)));
  const rules = numbers.cases.map(({ name, value, node = value }) => [name, node]).filter(([, value]) => value !== null);
  assert.deepEqual(CONSTANTS, Object.fromEntries(rules));
});
