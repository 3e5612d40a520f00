//! The crate's tests, linked as one binary, and their builders.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod exclusion;
mod input;
mod mutations;
mod peers;
mod pools;
mod scale;
mod services;

use std::error::Error;
use std::path::Path;

use sluice_metallb::{Import, Input, convert};
use sluice_source::yaml::YamlFile;

const SAMPLE: &str = include_str!("metallb.yaml");
const PASSWORD: &str = "swordfish";

fn read(text: &str) -> Result<Input, Box<dyn Error>> {
    let documents =
        YamlFile::new(Path::new("a.yaml"), text).documents().map_err(|problem| problem.to_string())?;
    let mut input = Input::default();
    for (origin, document) in documents {
        input.add(&origin.document_place(), document)?;
    }
    Ok(input)
}

fn try_import(text: &str) -> Result<Import, Box<dyn Error>> {
    Ok(convert(read(text)?, "sluice-system")?)
}

fn import(documents: &[String]) -> Import {
    try_import(&documents.concat()).unwrap()
}

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: metallb.io/v1beta1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
    )
}

fn pool(number: u8, more: &str) -> String {
    object("IPAddressPool", &format!("p{number}"), &format!("addresses: [192.0.2.{number}/32], {more}"))
}

fn peer(name: &str, more: &str) -> String {
    object("BGPPeer", name, &format!("myASN: 64512, peerASN: 64512, peerAddress: 198.51.100.1, {more}"))
}

#[track_caller]
fn assert_note(import: &Import, words: &str) {
    assert!(import.notes.iter().any(|note| note.to_string().contains(words)), "{words}: {:#?}", import.notes);
}
