//! Limits the requests per second of each client address.
//!
//! This is the token bucket algorithm, with one bucket per address. A request takes one unit from the bucket, and time refills
//! it. A full bucket holds the requests of one second.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use palisade_host::Moment;
use parking_lot::Mutex;

/// Maximum number of addresses in memory. At this limit, full buckets are removed, which loses nothing because a new bucket
/// starts full. If none is full, all are removed.
const CLIENTS_MAX: usize = 16_384;

struct Bucket {
    /// Requests that the client can send now, as of `updated`. It is negative after a large batch.
    left: f64,
    updated: Moment,
}

pub(crate) struct Rates {
    /// Requests per second. `None` means no limit.
    rate: Option<f64>,
    buckets: Mutex<BTreeMap<IpAddr, Bucket>>,
}

impl Rates {
    /// `rate` is the number of requests per second. 0 means no limit.
    pub(crate) fn new(rate: u32) -> Self {
        let rate = (rate > 0).then(|| f64::from(rate));
        Self { rate, buckets: Mutex::default() }
    }

    /// Counts `count` requests of a client. If they exceed its limit, none is counted, and the error is the time after which they
    /// can succeed. A full bucket accepts any number, because a batch that is larger than the bucket could never succeed
    /// otherwise.
    pub(crate) fn take(&self, client: IpAddr, count: usize, now: Moment) -> Result<(), Duration> {
        let Some(rate) = self.rate else { return Ok(()) };
        let mut buckets = self.buckets.lock();
        if buckets.len() >= CLIENTS_MAX && !buckets.contains_key(&client) {
            let full = |bucket: &Bucket| bucket.left + now.since(bucket.updated).as_secs_f64() * rate >= rate;
            buckets.retain(|_, bucket| !full(bucket));
            if buckets.len() >= CLIENTS_MAX {
                buckets.clear();
            }
        }
        let bucket = buckets.entry(client).or_insert(Bucket { left: rate, updated: now });
        bucket.left = (bucket.left + now.since(bucket.updated).as_secs_f64() * rate).min(rate);
        bucket.updated = now;
        let wanted = u32::try_from(count).map_or(f64::MAX, f64::from);
        let needed = wanted.min(rate);
        if bucket.left < needed {
            return Err(Duration::from_secs_f64((needed - bucket.left) / rate));
        }
        bucket.left -= needed;
        Ok(())
    }

    /// Counts `count` further requests of a client whose call `take` has just accepted. They delay its later calls, by at most a
    /// second. Refusing them instead could starve a large batch, because each attempt takes from the bucket that it waits for.
    pub(crate) fn charge(&self, client: IpAddr, count: usize) {
        let Some(rate) = self.rate else { return };
        if let Some(bucket) = self.buckets.lock().get_mut(&client) {
            bucket.left = (bucket.left - count as f64).max(-rate);
        }
    }

    /// Returns the number of requests per second. 0 means no limit.
    pub(crate) fn limit(&self) -> u64 {
        self.rate.map_or(0, |rate| rate as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn each_client_has_its_own_limit() {
        let rates = Rates::new(10);
        let start = Moment::from_nanos(1);
        assert_eq!((0..10).filter(|_| rates.take(CLIENT, 1, start).is_ok()).count(), 10);
        assert_eq!(rates.take(CLIENT, 1, start), Err(Duration::from_millis(100)));
        assert_eq!(rates.take(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2)), 10, start), Ok(()));
        let later = start + Duration::from_millis(200);
        assert_eq!((0..5).filter(|_| rates.take(CLIENT, 1, later).is_ok()).count(), 2);
    }

    #[test]
    fn a_full_bucket_accepts_a_batch_above_the_limit() {
        let rates = Rates::new(10);
        let start = Moment::from_nanos(1);
        assert_eq!(rates.take(CLIENT, 4_096, start), Ok(()));
        assert!(rates.take(CLIENT, 4_096, start + Duration::from_millis(900)).is_err());
        assert_eq!(rates.take(CLIENT, 4_096, start + Duration::from_secs(2)), Ok(()));
    }

    #[test]
    fn zero_means_no_limit_and_memory_stays_bounded() {
        let start = Moment::from_nanos(1);
        assert_eq!(Rates::new(0).take(CLIENT, usize::MAX, start), Ok(()));
        let rates = Rates::new(1);
        for number in 0..=u32::try_from(CLIENTS_MAX).expect("it fits") {
            let _ = rates.take(IpAddr::V4(Ipv4Addr::from(number)), 1, start);
        }
        assert!(rates.buckets.lock().len() <= CLIENTS_MAX);
    }
}
