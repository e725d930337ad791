//! Finds the URL of a bucket, and the settings for the host of STS, the service that issues temporary keys.

use url::{Host, Url};

use super::BucketError;
use super::profile::{Profile, Setting, variable};

/// The starts of the regions that aren't below `amazonaws.com`, and their domains.
const DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
];
/// At AWS, names with these ends stand for directory buckets and access points that have other hosts.
const SPECIAL_ENDS: [&str; 4] = ["--x-s3", "--xa-s3", "--op-s3", ".mrap"];

/// The settings that choose the host of one service.
#[derive(Clone, Default)]
pub(super) struct Endpoint {
    /// The URL that the user has set, without a slash at its end. `None` for AWS itself.
    pub(super) custom: Option<Setting>,
    pub(super) has_fips: bool,
    pub(super) has_dual_stack: bool,
    is_accelerated: bool,
    /// The host has no region in its name.
    is_global: bool,
    style: Style,
}

/// Where a request names its bucket.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Style {
    /// In the host at AWS, and elsewhere in the path.
    #[default]
    Auto,
    Path,
    Virtual,
}

impl Endpoint {
    pub(super) fn of_s3(profile: &Profile, bucket: &str) -> Result<Self, BucketError> {
        // The AWS CLI doesn't know this variable, but other tools do.
        let common = Self::of("s3", profile, variable("AWS_ENDPOINT"))?;
        let is_on = |key| profile.get(key).is_some_and(|setting| setting.is("true"));
        let east = profile.find("AWS_S3_US_EAST_1_REGIONAL_ENDPOINT", "s3.us_east_1_regional_endpoint");
        let east = east.or_else(|| profile.get("s3_us_east_1_regional_endpoint"));
        let style = match profile.get("s3.addressing_style") {
            Some(style) if style.is("path") => Style::Path,
            Some(style) if style.is("virtual") => Style::Virtual,
            Some(style) if !style.is("auto") => return Err(style.refuse("must be path, virtual or auto")),
            _ => Style::Auto,
        };
        let endpoint = Self {
            has_dual_stack: common.has_dual_stack || is_on("s3.use_dualstack_endpoint"),
            is_accelerated: is_on("s3.use_accelerate_endpoint"),
            is_global: east.is_some_and(|setting| setting.is("legacy")),
            style,
            ..common
        };
        endpoint.ensure_supported(bucket)?;
        Ok(endpoint)
    }

    pub(super) fn of_sts(profile: &Profile) -> Result<Self, BucketError> {
        Self::of("sts", profile, None)
    }

    fn of(service: &str, profile: &Profile, further: Option<Setting>) -> Result<Self, BucketError> {
        let own = variable(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()));
        let custom = if profile.is_on("ignore_configured_endpoint_urls") {
            further
        } else if let Some(url) = own.or_else(|| variable("AWS_ENDPOINT_URL")).or(further) {
            Some(url)
        } else {
            profile.ensure_services()?;
            profile.get(&format!("{service}.endpoint_url")).or_else(|| profile.get("endpoint_url"))
        };
        Ok(Self {
            custom: custom.map(checked).transpose()?,
            has_fips: profile.is_on("use_fips_endpoint"),
            has_dual_stack: profile.is_on("use_dualstack_endpoint"),
            ..Self::default()
        })
    }

    fn ensure_supported(&self, bucket: &str) -> Result<(), BucketError> {
        let problem = match SPECIAL_ENDS.iter().find(|end| bucket.ends_with(*end)) {
            _ if self.custom.is_some() => return Ok(()),
            Some(end) => format!("palisade cannot use a bucket whose name ends with {end}; use a general purpose bucket"),
            None if self.is_accelerated && (self.has_fips || !is_label(bucket)) => {
                "use_accelerate_endpoint works neither with use_fips_endpoint, nor with a bucket whose name has a dot".to_owned()
            }
            None => return Ok(()),
        };
        Err(BucketError::usage(problem))
    }

    /// Returns the URL that the keys of a bucket follow, after a slash.
    pub(super) fn url_of_bucket(&self, bucket: &str, region: &str) -> String {
        let dual_stack = if self.has_dual_stack { ".dualstack" } else { "" };
        let base = match &self.custom {
            Some(custom) => custom.value.clone(),
            None if self.is_accelerated => {
                return format!("https://{bucket}.s3-accelerate{dual_stack}.amazonaws.com");
            }
            None if self.is_plain_global() && region == "us-east-1" => "https://s3.amazonaws.com".to_owned(),
            None => format!("https://s3{}{dual_stack}.{region}.{}", self.fips(), domain(region)),
        };
        let wants_host = self.style == Style::Virtual || (self.style == Style::Auto && self.custom.is_none());
        if wants_host && fits_into_host(bucket, &base) {
            base.replacen("://", &format!("://{bucket}."), 1)
        } else {
            format!("{base}/{bucket}")
        }
    }

    fn is_plain_global(&self) -> bool {
        self.is_global && !self.has_fips && !self.has_dual_stack
    }

    fn fips(&self) -> &'static str {
        if self.has_fips { "-fips" } else { "" }
    }
}

fn domain(region: &str) -> &'static str {
    DOMAINS.iter().find(|(start, _)| region.starts_with(start)).map_or("amazonaws.com", |(_, domain)| domain)
}

/// A certificate for `*.HOST` doesn't cover a bucket whose name has a dot.
fn fits_into_host(bucket: &str, base: &str) -> bool {
    let has_name = Url::parse(base).is_ok_and(|url| matches!(url.host(), Some(Host::Domain(_))));
    let fits = is_label(bucket) || (base.starts_with("http://") && bucket.split('.').all(is_label));
    has_name && fits && (3..=63).contains(&bucket.len())
}

fn is_label(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !text.is_empty() && !text.starts_with('-') && !text.ends_with('-') && text.chars().all(is_allowed)
}

/// The error doesn't repeat the text, which may contain a password.
pub(super) fn checked(setting: Setting) -> Result<Setting, BucketError> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.authority().find('@').is_none()
            && url.query().or(url.fragment()).is_none()
            && url.as_str().parse::<http::Uri>().is_ok()
    };
    match Url::parse(&setting.value).ok().filter(is_plain) {
        Some(url) => Ok(Setting { value: url.as_str().trim_end_matches('/').to_owned(), ..setting }),
        None => Err(setting.refuse("must look like https://HOST or http://HOST:PORT, without a password")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(options: &str) -> Endpoint {
        Endpoint {
            custom: None,
            has_fips: options.contains("fips"),
            has_dual_stack: options.contains("dual"),
            is_accelerated: options.contains("accelerate"),
            is_global: options.contains("legacy"),
            style: if options.contains("path") { Style::Path } else { Style::Auto },
        }
    }

    /// No test may send a request to these hosts. botocore 1.43 signs its URLs for the same ones.
    #[test]
    fn buckets_have_the_hosts_of_aws() {
        for (options, bucket, region, expected) in [
            ("", "lake", "eu-west-1", "lake.s3.eu-west-1.amazonaws.com"),
            ("", "my.lake", "eu-west-1", "s3.eu-west-1.amazonaws.com/my.lake"),
            ("", "Old_Lake", "us-east-1", "s3.us-east-1.amazonaws.com/Old_Lake"),
            ("path", "lake", "cn-north-1", "s3.cn-north-1.amazonaws.com.cn/lake"),
            ("", "lake", "eusc-de-east-1", "lake.s3.eusc-de-east-1.amazonaws.eu"),
            ("legacy", "lake", "us-east-1", "lake.s3.amazonaws.com"),
            ("fips", "lake", "us-gov-west-1", "lake.s3-fips.us-gov-west-1.amazonaws.com"),
            ("fips dual legacy", "lake", "us-east-1", "lake.s3-fips.dualstack.us-east-1.amazonaws.com"),
            ("accelerate dual", "lake", "eu-west-1", "lake.s3-accelerate.dualstack.amazonaws.com"),
        ] {
            assert_eq!(with(options).url_of_bucket(bucket, region), format!("https://{expected}"));
        }
        assert!(with("").ensure_supported("lake--use1-az4--x-s3").is_err());
        assert!(with("accelerate fips").ensure_supported("lake").is_err());
    }
}
