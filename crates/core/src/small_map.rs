//! A sorted map that uses little memory if it has only one entry.
//!
//! Most locks have one slot, and most slots have one holder. A node of a `BTreeMap` has space for eleven
//! entries, which would make up most of the memory of a held lock.

use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::{Index, RangeBounds};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Behaves like a `BTreeMap`, and is serialized in the same way.
#[derive(Clone)]
pub struct SmallMap<K, V>(Kind<K, V>);

#[derive(Clone)]
#[allow(
    clippy::box_collection,
    reason = "an inline map would make up most of the size of a map with one entry"
)]
enum Kind<K, V> {
    None,
    One(Box<(K, V)>),
    /// Always has at least two entries, so that equal maps have equal variants.
    More(Box<BTreeMap<K, V>>),
}

/// Iterates over the entries of a [`SmallMap`] in key order.
pub enum Iter<'a, K, V> {
    One(Option<&'a (K, V)>),
    More(btree_map::Iter<'a, K, V>),
}

impl<K: Ord, V> SmallMap<K, V> {
    pub fn one(key: K, value: V) -> Self {
        Self(Kind::One(Box::new((key, value))))
    }

    pub fn len(&self) -> usize {
        match &self.0 {
            Kind::None => 0,
            Kind::One(_) => 1,
            Kind::More(map) => map.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        match &self.0 {
            Kind::None => None,
            Kind::One(one) => (one.0 == *key).then_some(&one.1),
            Kind::More(map) => map.get(key),
        }
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match &mut self.0 {
            Kind::None => None,
            Kind::One(one) => (one.0 == *key).then_some(&mut one.1),
            Kind::More(map) => map.get_mut(key),
        }
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Inserts a value and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match std::mem::replace(&mut self.0, Kind::None) {
            Kind::None => {
                self.0 = Kind::One(Box::new((key, value)));
                None
            }
            Kind::One(mut one) if one.0 == key => {
                let old = std::mem::replace(&mut one.1, value);
                self.0 = Kind::One(one);
                Some(old)
            }
            Kind::One(one) => {
                self.0 = Kind::More(Box::new(BTreeMap::from([*one, (key, value)])));
                None
            }
            Kind::More(mut map) => {
                let old = map.insert(key, value);
                self.0 = Kind::More(map);
                old
            }
        }
    }

    /// Removes an entry and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        match std::mem::replace(&mut self.0, Kind::None) {
            Kind::None => None,
            Kind::One(one) if one.0 == *key => Some(one.1),
            Kind::One(one) => {
                self.0 = Kind::One(one);
                None
            }
            Kind::More(mut map) => {
                let old = map.remove(key);
                self.0 = if map.len() > 1 { Kind::More(map) } else { Self::kind_of(*map) };
                old
            }
        }
    }

    /// Converts a map to the variant that fits its number of entries.
    fn kind_of(mut map: BTreeMap<K, V>) -> Kind<K, V> {
        match map.len() {
            0 | 1 => map.pop_first().map_or(Kind::None, |one| Kind::One(Box::new(one))),
            _ => Kind::More(Box::new(map)),
        }
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        match &self.0 {
            Kind::None => Iter::One(None),
            Kind::One(one) => Iter::One(Some(one)),
            Kind::More(map) => Iter::More(map.iter()),
        }
    }

    /// Returns the entries with keys in this range, in order.
    pub fn range<'a, R: RangeBounds<K> + 'a>(&'a self, range: R) -> impl Iterator<Item = (&'a K, &'a V)> {
        match &self.0 {
            Kind::More(map) => Either::Left(map.range(range)),
            Kind::None | Kind::One(_) => {
                Either::Right(self.iter().filter(move |(key, _)| range.contains(*key)))
            }
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// Returns the values in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Returns the entry with the lowest key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    /// Returns the entry with the highest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        match &self.0 {
            Kind::More(map) => map.last_key_value(),
            Kind::None | Kind::One(_) => self.first_key_value(),
        }
    }
}

enum Either<L, R> {
    Left(L),
    Right(R),
}

impl<T, L: Iterator<Item = T>, R: Iterator<Item = T>> Iterator for Either<L, R> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        match self {
            Self::Left(iter) => iter.next(),
            Self::Right(iter) => iter.next(),
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::One(one) => one.take().map(|(key, value)| (key, value)),
            Self::More(iter) => iter.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::One(one) => (usize::from(one.is_some()), Some(usize::from(one.is_some()))),
            Self::More(iter) => iter.size_hint(),
        }
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a SmallMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SmallMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut small_map = Self::default();
        for (key, value) in entries {
            small_map.insert(key, value);
        }
        small_map
    }
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self(Kind::None)
    }
}

impl<K: Ord, V> Index<&K> for SmallMap<K, V> {
    type Output = V;

    #[allow(clippy::expect_used, reason = "indexing any map panics if the key is missing")]
    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the key must exist")
    }
}

impl<K: Ord, V: PartialEq> PartialEq for SmallMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<K: Ord, V: Eq> Eq for SmallMap<K, V> {}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SmallMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for SmallMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, K: Ord + Deserialize<'de>, V: Deserialize<'de>> Deserialize<'de> for SmallMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = BTreeMap::<K, V>::deserialize(deserializer)?;
        Ok(Self(Self::kind_of(map)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_map_behaves_like_a_btree_map() {
        let (mut small_map, mut map) = (SmallMap::default(), BTreeMap::new());
        // `true` inserts a value for the key, and `false` removes the key.
        let steps =
            [(3, true), (3, true), (1, true), (2, true), (3, false), (1, false), (9, false), (2, false)];
        for (value, (key, inserts)) in steps.into_iter().enumerate() {
            match inserts {
                true => assert_eq!(small_map.insert(key, value), map.insert(key, value)),
                false => assert_eq!(small_map.remove(&key), map.remove(&key)),
            }
            assert!(small_map.iter().eq(map.iter()), "{small_map:?}");
            assert!(small_map.range(2..).eq(map.range(2..)), "{small_map:?}");
            assert_eq!((small_map.len(), small_map.is_empty()), (map.len(), map.is_empty()));
            assert_eq!(
                (small_map.first_key_value(), small_map.last_key_value()),
                (map.first_key_value(), map.last_key_value())
            );
            assert_eq!(small_map.get(&2), map.get(&2));
            assert_eq!(small_map.get_mut(&3), map.get_mut(&3));
            assert_eq!(small_map, map.iter().map(|(key, value)| (*key, *value)).collect());
        }
    }
}
