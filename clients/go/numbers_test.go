// This test compares the client's constants with the section `numbers` of clients/vectors.json.

package palisade

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"
)

var sharedDurations = map[string]time.Duration{
	"ttl_default_ms":            defaultTTL,
	"ttl_min_ms":                ttlMin,
	"ttl_max_ms":                ttlMax,
	"call_timeout_ms":           callTimeout,
	"zero_timeout_wait_ms":      callTimeout,
	"confirm_wait_ms":           confirmWait,
	"cleanup_wait_ms":           cleanupWait,
	"outage_warning_ms":         outageWarning,
	"self_wait_warning_ms":      selfWaitWarning,
	"hold_max_min_ms":           shortestHoldMax,
	"hold_max_max_ms":           longestHoldMax,
	"lease_tick_ms":             tick,
	"linger_ms":                 lingerTime,
	"linger_ttl_max_ms":         lingerTTLMax,
	"pause_report_timeout_ms":   pauseReportTimeout,
	"batch_retry_ms":            retryPause,
	"stuck_min_ms":              stuckMin,
	"hedge_delay_max_ms":        hedgeDelayMax,
	"refusal_ms":                refusalMax,
	"accepted_ms":               acceptedAfter,
	"election_patience_ms":      electionPatience,
	"balancer_patience_ms":      balancerPatience,
	"connect_timeout_ms":        connectTimeout,
	"address_timeout_ms":        addressTimeout,
	"idle_timeout_ms":           idleTimeout,
	"follow_interval_ms":        followInterval,
	"settled_ms":                settledTime,
	"move_delay_min_ms":         moveDelayMin,
	"move_delay_max_ms":         moveDelayMax,
	"standby_interval_ms":       standbyInterval,
	"standby_ttl_max_ms":        standbyTTLMax,
	"dns_prompt_ms":             promptAnswer,
	"dns_recent_ms":             recentAnswer,
	"dns_prefetch_ms":           prefetchInterval,
	"slow_abandoned_ms":         abandonedAfter,
	"slow_ms":                   slowAfter,
	"slow_quiet_ms":             quietTime,
	"slow_patience_ms":          slowPatience,
	"slow_probes_timeout_ms":    probesTimeout,
	"once_record_patience_ms":   recordPatience,
	"shard_interval_ms":         memberInterval,
	"shard_failed_hold_ms":      failedHold,
	"shard_rest_min_ms":         restMin,
	"shard_rest_max_ms":         restMax,
	"shard_renewal_min_ms":      renewalMin,
	"fence_report_wait_ms":      reportWait,
	"fence_report_timeout_ms":   reportTimeout,
	"fence_spare_wait_ms":       spareWait,
	"fence_short_spare_wait_ms": shortSpareWait,
	"fence_pool_full_ms":        fullPeriod,
}

var sharedCounts = map[string]int64{
	"locks_per_request_max":  locksMax,
	"observed_locks_max":     observedLocksMax,
	"hold_max_drift_percent": driftPercent,
	"batch_requests_max":     requestsMax,
	"batch_acquires_max":     acquiresMax,
	"batch_releases_max":     releasesMax,
	"batch_bytes_max":        batchBytesMax,
	"copies_max":             copiesMax,
	"balancer_copies_max":    balancerCopiesMax,
	"reads_max":              readsMax,
	"idle_connections_max":   idleConnectionsMax,
	"response_bytes_max":     responseBytesMax,
	"text_bytes_max":         textBytesMax,
	"learned_addresses_max":  learnedMax,
	"check_requests_max":     checkRequestsMax,
	"check_items_max":        checkItemsMax,
	"check_bytes_max":        checkBytesMax,
	"slow_fast_requests":     fastRequests,
	"slow_probes":            probes,
	"once_keys_max":          onceKeysMax,
	"once_key_bytes_max":     onceKeyBytesMax,
	"once_record_bytes_max":  checkpointBytesMax,
	"shard_members_max":      membersMax,
	"shards_max":             shardsMax,
	"shard_rounds_max":       roundsMax,
	"shard_proof_reads":      proofReads,
}

func TestConstantsAreThoseOfTheOtherClients(t *testing.T) {
	type rule struct {
		Name      string
		Value, Go json.RawMessage
	}
	for _, rule := range casesOf[rule](t, "numbers") {
		want := rule.Value
		if rule.Go != nil {
			want = rule.Go
		}
		got := "null"
		if duration, exists := sharedDurations[rule.Name]; exists {
			got = fmt.Sprint(duration.Milliseconds())
		} else if count, exists := sharedCounts[rule.Name]; exists {
			got = fmt.Sprint(count)
		}
		expect(t, rule.Name, got, string(want))
	}
}
