package palisade;

import static java.util.Map.entry;
import static org.junit.Assert.assertEquals;

import java.lang.reflect.Field;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;
import org.junit.Test;

/** Compares the client's constants with the section `numbers` of clients/vectors.json. */
public class NumbersTest {
    private static final Map<String, String> CONSTANTS = Map.ofEntries(
            entry("ttl_default_ms", "Palisade.DEFAULT_TTL"),
            entry("call_timeout_ms", "Palisade.CALL_MILLIS_MAX"),
            entry("zero_timeout_wait_ms", "Palisade.CALL_MILLIS_MAX"),
            entry("confirm_wait_ms", "Wait.GRACE_MILLIS"),
            entry("cleanup_wait_ms", "Wait.CLEANUP_MILLIS_MAX"),
            entry("locks_per_request_max", "LockSetRequest.LOCKS_MAX"),
            entry("observed_locks_max", "Observers.LOCKS_MAX"),
            entry("outage_warning_ms", "Outage.WARNING_MILLIS"),
            entry("self_wait_warning_ms", "Wait.OWN_LOCK_MILLIS"),
            entry("hold_max_drift_percent", "Acquisition.DRIFT_PERCENT"),
            entry("lease_tick_ms", "Poller.TICK_MILLIS"),
            entry("linger_ms", "Session.LINGER_MILLIS"),
            entry("linger_ttl_max_ms", "Session.LINGER_TTL_MILLIS_MAX"),
            entry("pause_report_timeout_ms", "PauseReport.CALL_MILLIS_MAX"),
            entry("batch_requests_max", "Outbox.REQUESTS_MAX"),
            entry("batch_acquires_max", "Outbox.ACQUIRES_MAX"),
            entry("batch_releases_max", "Outbox.RELEASES_MAX"),
            entry("batch_bytes_max", "Outbox.BATCH_CHARACTERS_MAX"),
            entry("batch_retry_ms", "Outbox.RETRY_MILLIS"),
            entry("stuck_min_ms", "Outcome.STUCK_MILLIS_MIN"),
            entry("hedge_delay_max_ms", "Request.HEDGE_DELAY_MILLIS_MAX"),
            entry("copies_max", "Call.COPIES_MAX"),
            entry("balancer_copies_max", "Call.BALANCER_COPIES_MAX"),
            entry("refusal_ms", "Call.GIVE_UP_MILLIS_MIN"),
            entry("accepted_ms", "Call.ACCEPTED_MILLIS"),
            entry("election_patience_ms", "Call.ELECTION_MILLIS"),
            entry("balancer_patience_ms", "Call.BALANCER_MILLIS"),
            entry("reads_max", "Palisade.READS_MAX"),
            entry("connect_timeout_ms", "Connection.CONNECT_MILLIS_MAX"),
            entry("address_timeout_ms", "Connection.ADDRESS_MILLIS_MAX"),
            entry("idle_connections_max", "Nodes.IDLE_CONNECTIONS_MAX"),
            entry("idle_timeout_ms", "Nodes.IDLE_MILLIS_MAX"),
            entry("response_bytes_max", "HttpMessage.BODY_BYTES_MAX"),
            entry("text_bytes_max", "Input.TEXT_BYTES_MAX"),
            entry("learned_addresses_max", "Members.LEARNED_MAX"),
            entry("follow_interval_ms", "Members.FOLLOW_MILLIS"),
            entry("settled_ms", "Members.SETTLED_MILLIS"),
            entry("move_delay_min_ms", "Members.MOVE_MILLIS_MIN"),
            entry("move_delay_max_ms", "Members.MOVE_MILLIS_MAX"),
            entry("standby_interval_ms", "Members.STANDBY_MILLIS"),
            entry("standby_ttl_max_ms", "Standby.TTL_MILLIS_MAX"),
            entry("dns_prompt_ms", "Addresses.PROMPT_MILLIS"),
            entry("dns_recent_ms", "Addresses.RECENT_MILLIS"),
            entry("dns_prefetch_ms", "Addresses.PREFETCH_MILLIS"),
            entry("check_requests_max", "CheckQueue.REQUESTS_MAX"),
            entry("check_items_max", "CheckQueue.ITEMS_MAX"),
            entry("check_bytes_max", "CheckQueue.BYTES_MAX"),
            entry("slow_abandoned_ms", "SlowNodeDetector.ABANDONED_MILLIS"),
            entry("slow_ms", "SlowNodeDetector.SLOW_MILLIS"),
            entry("slow_quiet_ms", "SlowNodeDetector.QUIET_MILLIS"),
            entry("slow_patience_ms", "SlowNodeDetector.PATIENCE_MILLIS"),
            entry("slow_fast_requests", "SlowNodeDetector.FAST_REQUESTS"),
            entry("slow_probes", "SlowNodeDetector.PROBES"),
            entry("slow_probes_timeout_ms", "SlowNodeDetector.PROBES_MILLIS"),
            entry("once_keys_max", "OnceRecord.KEYS_MAX"),
            entry("once_key_bytes_max", "OnceRecord.KEY_BYTES_MAX"),
            entry("once_record_bytes_max", "OnceRecord.CHECKPOINT_BYTES_MAX"),
            entry("once_record_patience_ms", "Once.RECORD_MILLIS_MAX"),
            entry("fence_report_wait_ms", "Report.WAIT_MILLIS_MAX"),
            entry("fence_report_timeout_ms", "Report.CALL_MILLIS_MAX"),
            entry("fence_spare_wait_ms", "SpareConnection.WAIT"),
            entry("fence_short_spare_wait_ms", "SpareConnection.SHORT_WAIT"),
            entry("fence_pool_full_ms", "SpareConnection.FULL_PERIOD"));

    @Test
    public void constantsMatchTheSharedNumbers() throws Exception {
        var expected = new TreeMap<String, Long>();
        for (Json number : Json.parse(Files.readString(Path.of("../vectors.json"))).object("numbers").list("cases", Json.class)) {
            String field = number.fields().containsKey("java") ? "java" : "value";
            if (number.has(field)) {
                expected.put(number.text("name"), number.number(field));
            }
        }
        assertEquals(expected.keySet(), CONSTANTS.keySet());
        for (var number : expected.entrySet()) {
            assertEquals(number.getKey(), (long) number.getValue(), read(CONSTANTS.get(number.getKey())));
        }
    }

    /** Uses reflection, so that the constants can stay private. */
    private static long read(String constant) throws ReflectiveOperationException {
        String[] parts = constant.split("\\.");
        Field field = Class.forName("palisade." + parts[0]).getDeclaredField(parts[1]);
        field.setAccessible(true);
        return field.get(null) instanceof Duration duration ? duration.toMillis() : field.getLong(null);
    }
}
