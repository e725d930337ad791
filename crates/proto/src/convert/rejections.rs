//! Converts two kinds of messages: reports about rejected and accepted writes, and the requests that list these writes.
//!
//! A resource that checks tokens reports to the cluster which writes it rejected and accepted, so that people can see
//! what a stale holder tried to do. `report` creates this message at the resource, and `report_from` checks and reads
//! it at the node.

use palisade_core::ids::{ClientName, LockName, LockPrefix, Millis, ResourceName, Slot, WallTime};
use palisade_core::limits::REPORTED_HOLDERS_MAX;
use palisade_core::rejections::{Reason, Refused, RejectedBy, Rejections, StaleHolder, Writer, Writes};
use palisade_core::token::Token;

use super::{BadArgument, common};
use crate::v1;

/// The maximum length of a list of rejected or accepted writes.
pub const LIST_MAX: u32 = 1_000;
/// The length of a list if the request has no limit.
const LIST_DEFAULT: u32 = 100;
/// The maximum length of `others` in a report, which has one element for each reason other than a stale token. This
/// release has fewer reasons, but later releases can add some.
const OTHERS_MAX: usize = 64;

/// A report of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub resource: ResourceName,
    pub rejections: Rejections,
    /// The time since the last rejection in the report.
    pub ago: Millis,
}

pub fn report(report: Report) -> v1::ReportRejectionsRequest {
    let Report { resource, rejections, ago } = report;
    let stale = rejections.stale.iter().map(|(holder, refused)| refusal(holder, refused));
    let others = rejections
        .others
        .iter()
        .map(|(reason, count)| v1::OtherRejection { reason: reason.word().to_owned(), count: *count });
    v1::ReportRejectionsRequest {
        resource: resource.as_str().to_owned(),
        stale: stale.collect(),
        unnamed: rejections.unnamed,
        others: others.collect(),
        ago_ms: ago.0,
        accepted: rejections.accepted.iter().map(|(writer, writes)| accepted(writer, *writes)).collect(),
    }
}

/// Reads a report that arrives at the time `now`.
pub fn report_from(wire: &v1::ReportRejectionsRequest, now: WallTime) -> Result<Report, BadArgument> {
    let resource = ResourceName::new(&wire.resource)?;
    let holders = wire.stale.len().max(wire.accepted.len());
    if holders > REPORTED_HOLDERS_MAX {
        let text = format!(
            "a report can have at most {REPORTED_HOLDERS_MAX} holders in each list, but has {holders}"
        );
        return Err(BadArgument::out_of_range(text, u64::try_from(REPORTED_HOLDERS_MAX).unwrap_or(u64::MAX)));
    }
    if wire.others.len() > OTHERS_MAX {
        return Err(BadArgument::new(format!("a report can have at most {OTHERS_MAX} other reasons")));
    }
    let mut rejections = Rejections { unnamed: wire.unnamed, ..Rejections::default() };
    for refusal in &wire.stale {
        let (holder, refused) = refusal_from(refusal)?;
        rejections.add_stale(holder, refused);
    }
    for accepted in &wire.accepted {
        let (writer, writes) = accepted_from(accepted, now)?;
        rejections.add_accepted(writer, writes);
    }
    for other in &wire.others {
        // A resource of a later version may send other reasons. They count as `Undecided`.
        let reason = Reason::parse(&other.reason).unwrap_or(Reason::Undecided);
        rejections.add_other(reason, other.count);
    }
    Ok(Report { resource, rejections, ago: Millis(wire.ago_ms) })
}

/// Converts the rejected writes of one stale holder to their message.
pub fn refusal(holder: &StaleHolder, refused: &Refused) -> v1::StaleRejection {
    v1::StaleRejection {
        lock: holder.lock.as_str().to_owned(),
        slot: holder.slot.0,
        token: holder.presented.get(),
        client: holder.client.as_ref().map_or("", ClientName::as_str).to_owned(),
        session: holder.acquisition.map_or(0, |id| id.session.0),
        number: holder.acquisition.map_or(0, |id| id.number.0),
        lowest_accepted: refused.lowest_accepted.get(),
        by_floor: refused.above == RejectedBy::Floor,
        count: refused.count,
    }
}

fn refusal_from(wire: &v1::StaleRejection) -> Result<(StaleHolder, Refused), BadArgument> {
    let (presented, lowest_accepted) =
        (common::token_from(wire.token)?, common::token_from(wire.lowest_accepted)?);
    if presented >= lowest_accepted {
        return Err(BadArgument::new(format!(
            "the rejected token {presented} must be lower than the lowest accepted one, {lowest_accepted}"
        )));
    }
    if wire.count == 0 {
        return Err(BadArgument::new("the number of rejections must be at least 1"));
    }
    let client = ClientName::new(&wire.client)?;
    let acquisition =
        (wire.session != 0).then(|| common::acquisition_from(wire.session, wire.number)).transpose()?;
    let holder = StaleHolder {
        lock: LockName::new(&wire.lock)?,
        slot: Slot(wire.slot),
        presented,
        client: (!client.as_str().is_empty()).then_some(client),
        acquisition,
    };
    let above = if wire.by_floor { RejectedBy::Floor } else { RejectedBy::HighWaterMark };
    Ok((holder, Refused { count: wire.count, lowest_accepted, above }))
}

pub fn accepted(writer: &Writer, writes: Writes) -> v1::AcceptedWrites {
    v1::AcceptedWrites {
        lock: writer.lock.as_str().to_owned(),
        slot: writer.slot.0,
        token: writer.token.get(),
        client: writer.client.as_ref().map_or("", ClientName::as_str).to_owned(),
        count: writes.count,
        first_at_us: writes.first_at.0,
        last_at_us: writes.last_at.0,
    }
}

fn accepted_from(wire: &v1::AcceptedWrites, now: WallTime) -> Result<(Writer, Writes), BadArgument> {
    if wire.count == 0 {
        return Err(BadArgument::new("the number of accepted writes must be at least 1"));
    }
    let writer = Writer {
        lock: LockName::new(&wire.lock)?,
        slot: Slot(wire.slot),
        token: common::token_from(wire.token)?,
        client: Some(ClientName::new(&wire.client)?).filter(|client| !client.as_str().is_empty()),
    };
    // The resource's clock may be ahead, and 0 means that it sent no time. Ensure `first_at <= last_at <= now`.
    let at_most = |micros, latest: WallTime| if micros == 0 { latest } else { latest.min(WallTime(micros)) };
    let last_at = at_most(wire.last_at_us, now);
    Ok((writer, Writes { count: wire.count, first_at: at_most(wire.first_at_us, last_at), last_at }))
}

/// A request to list stale holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    pub prefix: LockPrefix,
    /// The list contains only holders that were rejected at or after this time.
    pub since: WallTime,
    pub limit: usize,
}

/// Returns the maximum length of a list for the `limit` of a request. 0 means the default, and a value above the
/// maximum means the maximum.
pub fn list_limit(limit: u32) -> usize {
    (if limit == 0 { LIST_DEFAULT } else { limit.min(LIST_MAX) }) as usize
}

pub fn list_rejections(wire: &v1::ListRejectionsRequest) -> Result<Listing, BadArgument> {
    let limit = list_limit(wire.limit);
    Ok(Listing { prefix: LockPrefix::new(&wire.prefix)?, since: WallTime(wire.since_us), limit })
}

/// Returns by how much a rejected token is lower than the lowest accepted one.
pub fn gap(presented: Token, lowest_accepted: Token) -> u64 {
    lowest_accepted.get().saturating_sub(presented.get())
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{AcquisitionId, RequestNumber, SessionId};

    use super::*;

    const NOW: WallTime = WallTime(1_000);

    fn token(number: u64) -> Token {
        Token::new(number).expect("a valid token")
    }

    fn sample() -> Report {
        let acquisition = AcquisitionId { session: SessionId(7), number: RequestNumber(1) };
        let holder = |client: Option<&str>, acquisition| StaleHolder {
            lock: LockName::new("orders/7").expect("a valid name"),
            slot: Slot(2),
            presented: token(34),
            client: client.map(|name| ClientName::new(name).expect("a valid name")),
            acquisition,
        };
        let mut rejections = Rejections { unnamed: 4, ..Rejections::default() };
        let refused = Refused { count: 3, lowest_accepted: token(41), above: RejectedBy::HighWaterMark };
        rejections.add_stale(holder(Some("billing-3"), Some(acquisition)), refused);
        rejections.add_stale(holder(None, None), Refused { above: RejectedBy::Floor, ..refused });
        rejections.add_other(Reason::Forged, 5);
        let StaleHolder { lock, slot, client, .. } = holder(Some("billing-4"), None);
        let writes = Writes { count: 2, first_at: WallTime(700), last_at: WallTime(800) };
        rejections.add_accepted(Writer { lock, slot, token: token(41), client }, writes);
        Report {
            resource: ResourceName::new("orders-db").expect("a valid name"),
            rejections,
            ago: Millis(900),
        }
    }

    #[test]
    fn report_can_be_converted_back() {
        assert_eq!(report_from(&report(sample()), NOW), Ok(sample()));
    }

    #[test]
    fn impossible_rejection_report_is_refused() {
        let with = |change: &dyn Fn(&mut v1::ReportRejectionsRequest)| {
            let mut wire = report(sample());
            change(&mut wire);
            report_from(&wire, NOW)
        };
        assert!(with(&|wire| wire.resource.clear()).is_err());
        assert!(with(&|wire| wire.stale[0].lock.clear()).is_err());
        assert!(
            with(&|wire| wire.stale[0].token = 41).is_err(),
            "the token isn't lower than the accepted one"
        );
        assert!(with(&|wire| wire.stale[0].token = 0).is_err());
        assert!(with(&|wire| wire.stale[0].lowest_accepted = 1 << 53).is_err());
        assert!(with(&|wire| wire.stale[0].count = 0).is_err());
        assert!(with(&|wire| wire.accepted[0].count = 0).is_err());
        assert!(with(&|wire| wire.accepted = vec![wire.accepted[0].clone(); 257]).is_err());
        let many = |wire: &mut v1::ReportRejectionsRequest| wire.stale = vec![wire.stale[0].clone(); 257];
        assert!(with(&many).is_err_and(|bad| v1::Error::from(bad).message.contains("256")));
        assert!(with(&|wire| wire.others = vec![wire.others[0].clone(); 65]).is_err());
    }

    #[test]
    fn missing_and_future_times_of_writes_mean_now() {
        for at in [0, u64::MAX] {
            let wire =
                v1::AcceptedWrites { first_at_us: at, last_at_us: at, ..report(sample()).accepted.remove(0) };
            let (_, writes) = accepted_from(&wire, NOW).expect("the report is valid");
            assert_eq!((writes.first_at, writes.last_at), (NOW, NOW));
        }
    }

    #[test]
    fn unknown_rejection_reason_is_counted() {
        let mut wire = report(sample());
        wire.others.push(v1::OtherRejection { reason: "wrong_weather".to_owned(), count: 2 });
        let others = report_from(&wire, NOW).expect("the request is valid").rejections.others;
        assert_eq!((others[&Reason::Forged], others[&Reason::Undecided]), (5, 2));
    }

    #[test]
    fn rejection_list_has_at_most_1000_entries() {
        let limit = |limit| {
            list_rejections(&v1::ListRejectionsRequest { limit, ..Default::default() })
                .map(|listing| listing.limit)
        };
        assert_eq!((limit(0), limit(5), limit(5_000)), (Ok(100), Ok(5), Ok(1_000)));
    }
}
