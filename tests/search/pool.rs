//! Gives equal values the same small number, so that a state is cheap to copy and to compare.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::fmt::{self, Debug};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::marker::PhantomData;

/// The number of a value.
pub(crate) struct Id<T>(u32, PhantomData<T>);

impl<T> Id<T> {
    pub(crate) fn new(index: usize) -> Self {
        Self(index as u32, PhantomData)
    }

    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

pub(crate) struct Pool<T> {
    values: Vec<T>,
    by_hash: HashMap<u64, Vec<Id<T>>>,
}

impl<T: Debug + PartialEq> Pool<T> {
    pub(crate) fn new() -> Self {
        Self { values: Vec::new(), by_hash: HashMap::new() }
    }

    pub(crate) fn put(&mut self, value: T) -> Id<T> {
        let candidates = self.by_hash.entry(hash_without_order(&value)).or_default();
        if let Some(known) = candidates.iter().find(|id| self.values[id.index()] == value) {
            return *known;
        }
        let id = Id::new(self.values.len());
        candidates.push(id);
        self.values.push(value);
        id
    }

    pub(crate) fn get(&self, id: Id<T>) -> &T {
        &self.values[id.index()]
    }
}

/// The product's types have no `Hash`, and print the entries of a `HashMap` in any order. A sum doesn't depend on that order.
fn hash_without_order(value: &impl Debug) -> u64 {
    let text = format!("{value:?}");
    let (mut sum, mut piece) = (0_u64, 0_u64);
    for byte in text.bytes() {
        match byte {
            b' ' => {}
            b',' | b'{' | b'}' => sum = sum.wrapping_add(std::mem::take(&mut piece)),
            _ => piece = (piece.rotate_left(23) ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15),
        }
    }
    sum
}

/// Two different values have the same fingerprint with a chance of 2^-128.
pub(crate) fn fingerprint(value: &impl Hash) -> u128 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    let first = hasher.finish();
    hasher.write_u8(1);
    (u128::from(first) << 64) | u128::from(hasher.finish())
}

// A derive would demand each of these traits from `T` too.

impl<T> Clone for Id<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Id<T> {}

impl<T> PartialEq for Id<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T> Eq for Id<T> {}

impl<T> PartialOrd for Id<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Id<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

impl<T> Hash for Id<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u32(self.0);
    }
}

impl<T> Debug for Id<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}
