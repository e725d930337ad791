//! Metrics with one label, whose values are all listed in the code. Nothing that a client chooses becomes a label, because
//! the number of series would have no limit.

use std::fmt;
use std::sync::Arc;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::{MetricType, TypedMetric};

/// One metric for each value of a label. Each series exists from the start, at zero.
#[derive(Clone, Debug)]
pub(crate) struct Labeled<M> {
    label: &'static str,
    series: Arc<[(&'static str, M)]>,
}

/// A counter for each value of a label.
pub(crate) type Counters = Labeled<Counter>;

impl<M: Default> Labeled<M> {
    pub(super) fn new(label: &'static str, values: impl IntoIterator<Item = &'static str>) -> Self {
        Self::with(label, values, M::default)
    }
}

impl<M> Labeled<M> {
    pub(super) fn with(
        label: &'static str,
        values: impl IntoIterator<Item = &'static str>,
        create: fn() -> M,
    ) -> Self {
        Self { label, series: values.into_iter().map(|value| (value, create())).collect() }
    }

    /// Returns the metric of a value, or `None` if the label doesn't list the value, which is a bug.
    pub(super) fn get(&self, value: &str) -> Option<&M> {
        let found = self.series.iter().find(|(known, _)| *known == value).map(|(_, metric)| metric);
        debug_assert!(found.is_some(), "{value:?} is missing in the values of the label {:?}", self.label);
        found
    }
}

impl Counters {
    pub(super) fn add(&self, value: &str, count: u64) {
        if let Some(counter) = self.get(value) {
            counter.inc_by(count);
        }
    }

    #[cfg(test)]
    pub(crate) fn count(&self, value: &str) -> u64 {
        self.get(value).map_or(0, Counter::get)
    }
}

impl<M: EncodeMetric + TypedMetric> EncodeMetric for Labeled<M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), fmt::Error> {
        for (value, metric) in self.series.iter() {
            metric.encode(encoder.encode_family(&[(self.label, *value)])?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

/// Defines a module with a function `of` from a value to its label value, and the list `VALUES` of all label values.
macro_rules! label {
    ($name:ident: $from:ty { $($pattern:pat => $value:literal),+ $(,)? }) => {
        pub(super) mod $name {
            use super::*;

            pub(in crate::monitoring::metrics) const VALUES: &[&str] = &[$($value),+];

            pub(in crate::monitoring::metrics) fn of(from: $from) -> &'static str {
                match from {
                    $($pattern => $value),+
                }
            }
        }
    };
}

pub(super) use label;
