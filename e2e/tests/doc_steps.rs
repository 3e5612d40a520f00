//! Reads the steps that a page of the manual gives in its code blocks.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::path::Path;

pub enum Step<'p> {
    /// A block whose language is followed by a file name.
    Save(File<'p>),
    /// A line of a `console` block that starts with `$`, and the lines up to the next such line.
    Run { command: &'p str, output: String },
    /// Any other block.
    Skip { info: &'p str },
}

pub struct File<'p> {
    pub name: &'p str,
    pub text: String,
}

impl File<'_> {
    pub fn write_in(&self, directory: &Path) {
        let path = directory.join(self.name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, &self.text).unwrap();
    }
}

/// Returns the file that a guide tells its reader to save under this name.
pub fn recipe(guide: &str, name: &'static str) -> File<'static> {
    let path = format!("{}/../docs/guides/{guide}.md", env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(path).unwrap();
    let text = steps(&page).into_iter().find_map(|step| match step {
        Step::Save(file) if file.name == name => Some(file.text),
        _ => None,
    });
    File { name, text: text.expect(name) }
}

pub fn steps(page: &str) -> Vec<Step<'_>> {
    let (mut steps, mut lines) = (Vec::new(), page.lines());
    let text = |lines: &[&str]| lines.iter().flat_map(|line| [line, "\n"]).collect::<String>();
    while let Some(line) = lines.next() {
        let Some(info) = line.strip_prefix("```") else { continue };
        let block: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
        match info.split_once(' ') {
            Some((_, name)) => steps.push(Step::Save(File { name, text: text(&block) })),
            None if info == "console" => {
                steps.extend(block.chunk_by(|_, next| !next.starts_with("$ ")).map(|lines| Step::Run {
                    command: lines[0].strip_prefix("$ ").expect("a command"),
                    output: text(&lines[1..]),
                }));
            }
            None => steps.push(Step::Skip { info }),
        }
    }
    steps
}
