//! Lists every pattern of cut links between the nodes of a small cluster.

use std::fmt;

/// The largest number of nodes in a pattern.
const NODES_MAX: usize = 5;

/// Which links are cut. Nodes are identified by their *position*: the leader has 0, the other voters follow, and a learner is last.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Cuts {
    pub(crate) voters: usize,
    pub(crate) learners: usize,
    /// One bit for each sender and receiver.
    bits: u32,
}

fn bit(from: usize, to: usize) -> u32 {
    1 << (from * NODES_MAX + to)
}

fn pairs(nodes: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..nodes).flat_map(move |from| (0..nodes).filter(move |to| *to != from).map(move |to| (from, to)))
}

fn permutations(items: &[usize]) -> Vec<Vec<usize>> {
    if items.is_empty() {
        return vec![Vec::new()];
    }
    let starting_with = |first: &usize| {
        let (first, rest) = (*first, Vec::from_iter(items.iter().copied().filter(|item| item != first)));
        permutations(&rest).into_iter().map(move |tail| [vec![first], tail].concat())
    };
    items.iter().flat_map(starting_with).collect()
}

impl Cuts {
    /// Returns all patterns for five voters, for three voters with cuts in one direction, and for three voters with a learner. Of
    /// patterns that differ only in the order of the followers, it returns one.
    pub fn all() -> Vec<Self> {
        let both_ways =
            |nodes| pairs(nodes).filter(|(a, b)| a < b).map(|(a, b)| bit(a, b) | bit(b, a)).collect();
        let one_way = pairs(3).map(|(from, to)| bit(from, to)).collect();
        [Self::every(5, 0, both_ways(5)), Self::every(3, 0, one_way), Self::every(3, 1, both_ways(4))]
            .concat()
    }

    /// Returns the patterns in which grants must continue.
    pub fn with_a_majority() -> Vec<Self> {
        Self::all().into_iter().filter(|cuts| cuts.leaves_a_majority()).collect()
    }

    /// `links` has the bits of each link that can be cut.
    fn every(voters: usize, learners: usize, links: Vec<u32>) -> Vec<Self> {
        let orders = permutations(&Vec::from_iter(1..voters));
        let pattern = |chosen: u32| {
            let cut = links.iter().enumerate().filter(|(at, _)| chosen >> at & 1 == 1);
            Self { voters, learners, bits: cut.map(|(_, bits)| bits).sum() }
        };
        let is_first_of_its_kind =
            |cuts: &Self| orders.iter().all(|order| cuts.bits <= cuts.reordered(order));
        (0..1 << links.len()).map(pattern).filter(is_first_of_its_kind).collect()
    }

    /// Returns the bits after the followers have moved to these positions.
    fn reordered(self, followers: &[usize]) -> u32 {
        let moved =
            |node: usize| node.checked_sub(1).and_then(|at| followers.get(at)).copied().unwrap_or(node);
        self.links().map(|(from, to)| bit(moved(from), moved(to))).sum()
    }

    pub(crate) fn nodes(self) -> usize {
        self.voters + self.learners
    }

    fn links(self) -> impl Iterator<Item = (usize, usize)> {
        pairs(self.nodes()).filter(move |(from, to)| self.loses(*from, *to))
    }

    pub(crate) fn loses(self, from: usize, to: usize) -> bool {
        self.bits & bit(from, to) != 0
    }

    /// A call needs both directions.
    pub(crate) fn separates(self, a: usize, b: usize) -> bool {
        self.loses(a, b) || self.loses(b, a)
    }

    /// Returns whether the leader no longer reaches a majority of the voters.
    pub fn needs_election(self) -> bool {
        (0..self.voters).filter(|voter| !self.separates(0, *voter)).count() * 2 <= self.voters
    }

    /// Returns whether a majority of the voters all reach each other directly.
    pub(crate) fn leaves_a_majority(self) -> bool {
        let is_connected = |group: &u32| {
            let is_member = |node: usize| group >> node & 1 == 1;
            pairs(self.voters).all(|(a, b)| !(is_member(a) && is_member(b) && self.separates(a, b)))
        };
        (0..1_u32 << self.voters)
            .filter(is_connected)
            .any(|group| group.count_ones() as usize * 2 > self.voters)
    }
}

impl fmt::Debug for Cuts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} voters and {} learners, cut:", self.voters, self.learners)?;
        self.links().try_for_each(|(from, to)| write!(f, " {from}>{to}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The counts follow from Burnside's lemma. 90 is also the number of rooted graphs with five nodes (OEIS A000666).
    #[test]
    fn every_pattern_is_listed_once() {
        let count = |voters, learners| {
            Cuts::all().iter().filter(|cuts| (cuts.voters, cuts.learners) == (voters, learners)).count()
        };
        assert_eq!([count(5, 0), count(3, 0), count(3, 1)], [90, 36, 40]);
    }

    #[test]
    fn a_majority_must_be_connected_directly() {
        let with_only = |links: &[(usize, usize)]| {
            let bits = pairs(5).filter(|(a, b)| !links.contains(&(*a, *b)) && !links.contains(&(*b, *a)));
            Cuts { voters: 5, learners: 0, bits: bits.map(|(a, b)| bit(a, b)).sum() }
        };
        assert!(with_only(&[(1, 2), (2, 3), (1, 3)]).leaves_a_majority());
        assert!(!with_only(&[(0, 1), (0, 2), (0, 3), (0, 4)]).leaves_a_majority());
    }
}
