//! Generates the fleet's policies: one for all nodes and several for each node class.

use std::fmt::Write;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;

/// The name of the fleet-wide filter.
pub const ALL: &str = "all";
pub const PROTECTION: &str = "guard";
/// The name of the address set that the fleet-wide filter can reference.
pub const SET: &str = "listed";
const LIST: &str = "listed.txt";

pub struct Policies {
    directory: PathBuf,
    classes: usize,
    edits: u32,
}

impl Policies {
    pub fn new(directory: &Path, classes: usize) -> anyhow::Result<Policies> {
        std::fs::create_dir_all(directory)?;
        let policies = Policies { directory: directory.to_owned(), classes, edits: 0 };
        policies.of_classes(1)?;
        policies.save("all.yaml", &filter(ALL, None, &sources(0)))?;
        Ok(policies)
    }

    /// Writes `number` filters for each node class.
    pub fn of_classes(&self, number: usize) -> anyhow::Result<()> {
        for class in 0..self.classes {
            let of_class = |index| filter(&format!("class-{class}-{index}"), Some(class), &sources(index));
            let text: Vec<String> = (0..number).map(|index| of_class(index as u32)).collect();
            self.save(&format!("class-{class}.yaml"), &text.join("---\n"))?;
        }
        Ok(())
    }

    /// Adds a protection for all nodes.
    pub fn protect(&self) -> anyhow::Result<()> {
        let head = "apiVersion: sluice.dev/v1alpha1\nkind: XdpProtection";
        self.save(
            "guard.yaml",
            &format!("{head}\nmetadata: {{name: {PROTECTION}}}\nspec: {{interfaces: {{names: [eth0]}}}}\n"),
        )
    }

    /// Saves a new generation of the fleet-wide filter.
    pub fn edit(&mut self) -> anyhow::Result<()> {
        self.edits += 1;
        self.save("all.yaml", &filter(ALL, None, &sources(self.edits)))
    }

    /// Makes the fleet-wide filter reference an address set of this size.
    pub fn use_set(&mut self, prefixes: usize) -> anyhow::Result<()> {
        self.save(LIST, &list(prefixes))?;
        let set = format!(
            "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {{name: {SET}}}\nspec: {{files: [{LIST}]}}\n"
        );
        self.save("listed.yaml", &set)?;
        self.edits += 1;
        self.save("all.yaml", &filter(ALL, None, &format!("sets: [{SET}]")))
    }

    /// Prepares a list with one more prefix.
    pub fn extended_set(&self, prefixes: usize) -> anyhow::Result<Written> {
        self.write(LIST, &(list(prefixes) + "203.0.113.2/32\n"))
    }

    fn save(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.write(name, text)?.put()
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<Written> {
        let written = Written {
            temporary: self.directory.join(format!(".{name}.tmp")),
            place: self.directory.join(name),
        };
        std::fs::write(&written.temporary, text)?;
        Ok(written)
    }
}

/// A temporary file that [`Written::put`] renames into place atomically.
pub struct Written {
    temporary: PathBuf,
    place: PathBuf,
}

impl Written {
    pub fn put(self) -> anyhow::Result<()> {
        Ok(std::fs::rename(self.temporary, self.place)?)
    }
}

fn filter(name: &str, class: Option<usize>, sources: &str) -> String {
    let nodes =
        class.map_or_default(|class| format!("  nodeSelector: {{matchLabels: {{role: \"{class}\"}}}}\n"));
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: {name}}}\nspec:\n{nodes}  interfaces: \
         {{names: [eth0]}}\n  rules:\n  - name: bad\n    action: Drop\n    match: {{sources: {{{sources}}}}}\n"
    )
}

fn sources(number: u32) -> String {
    format!("cidrs: [{}/32]", Ipv4Addr::from(0x0a00_0000 | number))
}

/// Returns prefixes that are spread over the address space. Half of them are single addresses.
fn list(prefixes: usize) -> String {
    let mut text = String::with_capacity(prefixes * 18);
    for number in 0..prefixes as u32 {
        let address = Ipv4Addr::from(number.wrapping_mul(0x9e37_79b1));
        let length = 32 - (number % 4 * (number % 3)) as u8;
        let net = Ipv4Net::new_assert(address, length).trunc();
        writeln!(text, "{net}").expect("writing to a String cannot fail");
    }
    text
}
