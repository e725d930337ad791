//! Embeds the web console in the program. It writes a list of the files in the folder `ui`, which `src/api/console.rs`
//! includes.

use std::fmt::Write;
use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=ui");
    let names = fs::read_dir("ui")?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<std::io::Result<Vec<_>>>()?;
    names.sort();
    let mut code = String::new();
    for name in names.iter().filter(|name| !name.starts_with('.')) {
        let content_type = match name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            // Skip other files, such as the backup files of editors.
            _ => continue,
        };
        let path = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/ui/", {name:?})"#);
        writeln!(
            code,
            "File {{ name: {name:?}, content_type: {content_type:?}, bytes: include_bytes!({path}) }},"
        )?;
    }
    Ok(fs::write(PathBuf::from(env::var("OUT_DIR")?).join("console.rs"), format!("&[{code}]"))?)
}
