//! Tests the structure of the picture that `palisade demo --svg` draws.

use super::super::story::Fencing;
use super::super::story::tests::{recording, round};
use super::*;

/// Returns the elements with their classes, except those of the axis, which depends on the duration.
fn structure(picture: &str) -> Vec<String> {
    let mut elements = Vec::new();
    let body = picture.split(r#"<g class="axis">"#).next().unwrap_or_default();
    for element in
        body.lines().filter_map(|line| line.strip_prefix('<')).filter(|line| !line.starts_with('/'))
    {
        let name: String = element.chars().take_while(char::is_ascii_alphabetic).collect();
        let class = element.split(r#"class=""#).nth(1).and_then(|rest| rest.split('"').next());
        elements.push(format!("{name}.{}", class.unwrap_or_default()));
    }
    elements
}

#[test]
fn the_picture_in_the_docs_is_up_to_date() {
    let picture = include_str!("../../../../../docs/images/paused-holder.svg");
    assert_eq!(
        structure(picture),
        structure(&draw(&recording())),
        "update the picture: palisade demo --svg docs/images/paused-holder.svg"
    );
}

#[test]
fn panels_show_an_accepted_and_a_rejected_stale_write() {
    let picture = draw(&recording());
    let (unfenced, fenced) = picture.split_once(r#"<g class="fenced">"#).unwrap();
    assert!(unfenced.contains(r#"class="stale""#) && unfenced.contains("✗ CORRUPT"));
    assert!(fenced.contains(r#"class="tick""#) && fenced.contains("REJECTED: …35 &lt; …36"));
    assert!(fenced.contains("✓ CORRECT") && !fenced.contains(r#"class="stale""#));
    assert_eq!(picture.matches(r#"class="pause""#).count(), 2);
}

#[test]
fn a_picture_is_reproducible_and_has_a_dark_mode() {
    assert_eq!(draw(&recording()), draw(&recording()));
    assert!(draw(&recording()).contains("@media (prefers-color-scheme: dark)"));
}

#[test]
fn each_round_has_a_panel() {
    let mut recording = recording();
    recording.rounds = vec![round(Fencing::Unfenced)];
    assert_eq!(draw(&recording).matches(r#"class="panel""#).count(), 1);
}

#[test]
fn all_elements_are_inside_the_picture() {
    for x in draw(&recording()).split(r#" x=""#).skip(1) {
        let x: f64 = x.split('"').next().unwrap().parse().unwrap();
        assert!((0.0..=f64::from(WIDTH)).contains(&x), "{x}");
    }
}

#[test]
fn markup_characters_are_escaped() {
    let mut recording = recording();
    recording.rounds[0].lines[0].text = "<&>".to_owned();
    assert!(draw(&recording).contains("&lt;&amp;&gt;"));
}
