//! Finds the sections of a PEM text, whatever stands between them: byte order marks, indentation, comments, or no line break.

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// Returns only the certificates of a PEM text. Use it for everything that others get to see, because such a file can also
/// contain a private key.
pub fn certificates_of(pem: &str) -> String {
    sections(pem, |label| label == "CERTIFICATE")
}

/// Returns whether a PEM text has a private key, even an incomplete one.
pub fn has_private_key(pem: &str) -> bool {
    pem.contains("PRIVATE KEY")
}

/// Returns the complete sections with a wanted label, in their usual form.
pub(super) fn sections(pem: &str, is_wanted: fn(&str) -> bool) -> String {
    let mut found = String::new();
    for section in pem.split(BEGIN).skip(1) {
        let Some((label, rest)) = section.split_once(DASHES).filter(|(label, _)| is_wanted(label)) else {
            continue;
        };
        let end = format!("{DASHES}END {label}{DASHES}");
        let Some((body, _)) = rest.split_once(&end) else { continue };
        found.extend([BEGIN, label, DASHES, "\n"]);
        found.extend(body.split_whitespace().flat_map(|line| [line, "\n"]));
        found.extend([&end, "\n"]);
    }
    found
}

/// Explains why no private key could be parsed from this text.
pub(super) fn why_no_key(pem: &str) -> &'static str {
    if pem.contains("ENCRYPTED") {
        "it is encrypted; remove its passphrase with: openssl pkey -in FILE -out NEW_FILE"
    } else if pem.contains("OPENSSH PRIVATE KEY") {
        "it is an SSH key; use the key that belongs to the certificate"
    } else if pem.contains(BEGIN) && !has_private_key(pem) {
        "the file has something else, such as a certificate or a public key"
    } else {
        why_unreadable(pem)
    }
}

/// Explains why no certificate could be parsed from this text.
pub(super) fn why_no_certificate(pem: &str) -> &'static str {
    if pem.contains(BEGIN) && !pem.contains("BEGIN CERTIFICATE-") {
        "the file has something else, such as a private key or a certificate request"
    } else {
        why_unreadable(pem)
    }
}

fn why_unreadable(pem: &str) -> &'static str {
    if pem.trim().is_empty() {
        "the file is empty"
    } else if pem.contains(BEGIN) {
        "it is cut off or damaged; copy it again"
    } else {
        "it is not in PEM format"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\nBBBB\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN EC PRIVATE KEY-----\nSECRET\n-----END EC PRIVATE KEY-----\n";

    #[test]
    fn the_cause_of_an_unusable_file_is_named() {
        assert!(why_no_key(&KEY.replace("EC PRIVATE", "ENCRYPTED PRIVATE")).contains("passphrase"));
        assert!(why_no_key(CERTIFICATE).contains("such as a certificate"));
        assert!(why_no_certificate(KEY).contains("such as a private key"));
        assert!(why_no_certificate(&CERTIFICATE[..30]).contains("cut off"));
        assert!(why_no_certificate("\n").contains("empty"));
    }

    #[test]
    fn only_complete_certificates_remain() {
        let cut_off = "-----BEGIN CERTIFICATE-----\nCCCC\n";
        for text in [
            format!("{KEY}{CERTIFICATE}{KEY}"),
            format!("{}{KEY}", CERTIFICATE.trim_end()),
            format!("password: SECRET\n\u{feff}{}", CERTIFICATE.replace('\n', " \r\n  ")),
            format!("{cut_off}{KEY}-----END CERTIFICATE-----\n{CERTIFICATE}"),
        ] {
            assert_eq!(certificates_of(&text), CERTIFICATE, "{text}");
        }
    }
}
