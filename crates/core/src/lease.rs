//! Calculates the local lease: how long a client may rely on its lease.
//!
//! The client measures its lease from the moment when it *sent* the last keepalive that the cluster has confirmed. The
//! cluster measures it from the moment when the keepalive arrived, which is later. The client also subtracts the clock
//! drift and a safety margin. So it stops first, even if the two clocks run at slightly different speeds.

use std::time::Duration;

use crate::limits::FIRST_LEASE_MAX;

/// The maximum difference between the speeds of two clocks, as a fraction: 1 %.
pub const CLOCK_DRIFT: f64 = 0.01;
/// The minimum safety margin, unless another margin is configured.
pub const MARGIN_MIN: Duration = Duration::from_millis(100);
/// The number of keepalives in one TTL.
const RENEWALS_PER_TTL: u32 = 3;

/// Returns the local lease for a lease of this length: the lease minus clock drift and safety margin.
pub fn safe_for(lease: Duration) -> Duration {
    safe_for_with(lease, CLOCK_DRIFT, None)
}

/// Returns the local lease for another clock drift or safety margin. If `margin` is `None`, it is a tenth of the
/// lease and at least [`MARGIN_MIN`].
pub fn safe_for_with(lease: Duration, drift: f64, margin: Option<Duration>) -> Duration {
    let margin = margin.unwrap_or_else(|| (lease / 10).max(MARGIN_MIN));
    lease.mul_f64(1.0 - drift.clamp(0.0, 1.0)).saturating_sub(margin)
}

/// Returns the lease of a new session before its first keepalive: the TTL, but at most one minute. So a session
/// with a long TTL ends soon if its client never uses it.
pub fn first_lease(ttl: Duration) -> Duration {
    ttl.min(Duration::from_millis(FIRST_LEASE_MAX.0))
}

/// Returns the time between two keepalives.
pub fn renew_after(ttl: Duration) -> Duration {
    ttl / RENEWALS_PER_TTL
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn drift_and_margin_shorten_a_lease() {
        assert_eq!(safe_for(millis(10_000)), millis(8_900));
        assert_eq!(safe_for_with(millis(10_000), 0.01, Some(millis(250))), millis(9_650));
    }

    #[test]
    fn default_margin_is_a_tenth_but_at_least_100_ms() {
        assert_eq!(safe_for_with(millis(500), 0.0, None), millis(400));
        assert_eq!(safe_for_with(millis(60_000), 0.0, None), millis(54_000));
    }

    #[test]
    fn margin_longer_than_the_lease_leaves_nothing() {
        assert_eq!(safe_for_with(millis(2_000), 0.01, Some(millis(5_000))), Duration::ZERO);
    }

    #[test]
    fn client_with_a_slow_clock_still_stops_first() {
        for ttl in [2_000, 10_000, 86_400_000].map(millis) {
            assert!(safe_for(ttl).mul_f64(1.0 + CLOCK_DRIFT) < ttl, "{ttl:?}");
        }
    }

    #[test]
    fn first_lease_is_at_most_one_minute() {
        assert_eq!(first_lease(millis(3_600_000)), millis(60_000));
        assert_eq!(first_lease(millis(10_000)), millis(10_000));
    }

    #[test]
    fn three_keepalives_fit_into_a_ttl() {
        assert_eq!(renew_after(millis(9_000)), millis(3_000));
    }
}
