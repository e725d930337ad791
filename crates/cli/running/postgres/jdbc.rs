//! `--fence-jdbc`: gives the token to PostgreSQL's JDBC driver, which ignores `PGOPTIONS`.
//!
//! The driver reads its defaults from a file on the class path. Each JVM takes further options from `JAVA_TOOL_OPTIONS`.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;

pub(super) const VARIABLE: &str = "JAVA_TOOL_OPTIONS";

/// Returns the value of [`VARIABLE`], and the folder that it names.
pub(super) fn write_defaults(options: &str, application: &str) -> io::Result<(OsString, TempDir)> {
    // The command may change its user.
    let readable = Permissions::from_mode(0o755);
    let folder = crate::args::files::temporary_folder(
        tempfile::Builder::new().prefix("palisade-jdbc-").permissions(readable),
    )?;
    let unfit = || io::Error::other("TMPDIR has a character that a class path cannot have");
    let path = folder.path().to_str().filter(|path| !path.contains(['"', ':'])).ok_or_else(unfit)?;
    let package = folder.path().join("org/postgresql");
    fs::create_dir_all(&package)?;
    let text = format!("options={}\nApplicationName={}\n", escape(options), escape(application));
    fs::write(package.join("driverconfig.properties"), text)?;
    // The first file wins, and that of an outer `palisade lock` has fewer tokens.
    let mut value = OsString::from(format!("\"-Xbootclasspath/a:{path}\" "));
    value.push(std::env::var_os(VARIABLE).unwrap_or_default());
    Ok((value, folder))
}

fn escape(text: &str) -> String {
    let escaped = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii_graphic() && byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    escaped.collect()
}
