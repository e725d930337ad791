//! The address `s3://BUCKET/PREFIX`, and the keys below it.

use std::fmt;

use object_store::path::Path;

/// S3 allows keys of 1,024 bytes, and most of them belong to the job.
const PREFIX_BYTES_MAX: usize = 512;

#[derive(Clone, Debug)]
pub(crate) struct Address {
    pub(super) bucket: String,
    /// Not empty, and without a slash at either end.
    prefix: String,
    pub(super) pointer: Path,
}

impl Address {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let form = "write s3://BUCKET/PREFIX, for example s3://lake/export";
        let (bucket, prefix) =
            text.strip_prefix("s3://").and_then(|rest| rest.split_once('/')).ok_or(form)?;
        let prefix = prefix.trim_suffix('/');
        if prefix.is_empty() {
            return Err(form.to_owned());
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric()) || !bucket.chars().all(is_name) {
            return Err("the name of a bucket has only letters, digits, dots and dashes".to_owned());
        }
        if prefix.len() > PREFIX_BYTES_MAX {
            return Err(format!(
                "the prefix has {} bytes, but the limit is {PREFIX_BYTES_MAX}",
                prefix.len()
            ));
        }
        // `Path::parse` would drop a first slash, but the job's tools keep it.
        let pointer = Path::parse(format!("{prefix}/current")).ok().filter(|_| !prefix.starts_with('/'));
        let pointer =
            pointer.ok_or("the prefix must have no control character, no //, and no part . or ..")?;
        Ok(Self { bucket: bucket.to_owned(), prefix: prefix.to_owned(), pointer })
    }

    /// Returns the start of the keys of all runs.
    pub(super) fn runs(&self) -> String {
        format!("{}/runs/", self.prefix)
    }

    pub(crate) fn url_of_run(&self, token: u64) -> String {
        format!("{self}/runs/{token}")
    }

    /// Returns the token of the run to which a key belongs. A run can also be a single object.
    pub(super) fn run_of(&self, key: &str) -> Option<u64> {
        let name = key.strip_prefix(&self.prefix)?.strip_prefix("/runs/")?.split('/').next()?;
        name.parse().ok().filter(|token: &u64| token.to_string() == name)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_that_tools_would_read_differently_are_refused() {
        for text in ["lake/a", "s3://lake", "s3://lake/", "s3://lake//a", "s3://lake/a//", "s3://lake/../a"] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
        assert_eq!(
            Address::parse("s3://lake/a b/%20?#/").unwrap().url_of_run(7),
            "s3://lake/a b/%20?#/runs/7"
        );
    }

    #[test]
    fn only_keys_with_a_plain_token_belong_to_a_run() {
        let address = Address::parse("s3://lake/a").unwrap();
        for key in ["a/runs/7", "a/runs/7/", "a/runs/7//b"] {
            assert_eq!(address.run_of(key), Some(7), "{key}");
        }
        for key in ["a/runs/07/b", "a/runs/+7/b", "a/runs/7.csv", "ab/runs/7/b", "a/runs/", "a/current"] {
            assert_eq!(address.run_of(key), None, "{key}");
        }
    }
}
