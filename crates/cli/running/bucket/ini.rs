//! Parses the files `~/.aws/config` and `~/.aws/credentials`, as the AWS CLI does.

use std::collections::BTreeMap;

/// The settings of a section. Those of a subsection have names such as `s3.endpoint_url`.
pub(super) type Section = BTreeMap<String, String>;

/// Returns the settings of a section, with those that it inherits from `[DEFAULT]`.
pub(super) fn section(text: &str, wanted: &str) -> Option<Section> {
    let own = own_settings(text, wanted)?;
    Some(own_settings(text, "DEFAULT").into_iter().flatten().chain(own).collect())
}

fn header(line: &str) -> Option<String> {
    let (name, _) = line.trim().strip_prefix('[')?.split_once(']')?;
    Some(name.replace(['"', '\''], "").split_whitespace().collect::<Vec<_>>().join(" "))
}

fn own_settings(text: &str, wanted: &str) -> Option<Section> {
    let is_relevant = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with(['#', ';']);
    let mut lines = text.lines().filter(is_relevant);
    lines.find(|line| header(line).is_some_and(|name| name == wanted))?;
    let mut settings = Section::new();
    // The last setting that is outside of a subsection, and its indentation.
    let mut outer: Option<(String, usize)> = None;
    for line in lines.take_while(|line| header(line).is_none()) {
        let indentation = line.len() - line.trim_start().len();
        let parent = outer.as_ref().filter(|(_, depth)| indentation > *depth).map(|(key, _)| key.clone());
        match (parent, assignment(line)) {
            (Some(parent), Some((key, value))) if settings[&parent].is_empty() => {
                settings.insert(format!("{parent}.{key}"), value);
            }
            (Some(parent), _) => {
                settings.entry(parent).or_default().push_str(&format!("\n{}", line.trim()));
            }
            (None, Some((key, value))) => {
                outer = Some((key.clone(), indentation));
                settings.insert(key, value);
            }
            (None, None) => {}
        }
    }
    Some(settings)
}

fn assignment(line: &str) -> Option<(String, String)> {
    let (key, value) = line.split_once(['=', ':'])?;
    Some((key.trim().to_lowercase(), value.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str, name: &str) -> Vec<String> {
        section(text, name).unwrap().into_iter().map(|(key, value)| format!("{key}={value}")).collect()
    }

    #[test]
    fn a_section_has_its_own_settings_and_those_of_its_subsections() {
        let text = "[default]\nregion=a\n[profile  \"x\"] # mine\r\n; region = b\ns3 =\n  endpoint_url = c\nKey = d=\r\n[y]\nz=1";
        assert_eq!(settings(text, "profile x"), ["key=d=", "s3=", "s3.endpoint_url=c"]);
        assert_eq!(section(text, "x"), None);
    }

    #[test]
    fn colons_defaults_and_long_commands_are_understood() {
        let text =
            "[DEFAULT]\nregion = a\noutput = b\n[x]\noutput: http://c\ncredential_process = get\n  --role=d";
        assert_eq!(settings(text, "x"), ["credential_process=get\n--role=d", "output=http://c", "region=a"]);
    }
}
