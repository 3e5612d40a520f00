//! Maps field paths to lines and back. The index is built on first use, which only an error causes.

use std::collections::HashMap;
use std::sync::OnceLock;

use serde_saphyr::granit_parser::{Event, Parser};

/// The most characters of a value that a message quotes.
const MAX_QUOTED: usize = 64;

/// A line and a column, both counted from 1.
pub type Position = (u64, u64);

#[derive(Debug)]
pub struct Positions {
    text: String,
    index: OnceLock<Index>,
}

#[derive(Debug, Default)]
struct Index {
    nodes: Vec<Node>,
    /// The root node of each document.
    roots: Vec<usize>,
    /// Finds a node by its parent and its step.
    children: HashMap<(usize, String), usize>,
}

#[derive(Debug)]
struct Node {
    parent: Option<usize>,
    /// A key, or an index in brackets.
    step: String,
    key_at: Position,
    value_at: Position,
    /// The value as a message names it.
    found: String,
}

/// A mapping or sequence whose end has not been read.
struct Open {
    node: usize,
    /// For a sequence, the number of items so far.
    items: Option<usize>,
    /// For a mapping, the key whose value comes next.
    key: Option<(String, Position)>,
}

impl Positions {
    pub fn new(text: String) -> Positions {
        Positions { text, index: OnceLock::new() }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the line of `path`, or of its nearest ancestor, in the document that begins at `first_line`.
    pub fn line(&self, first_line: u64, path: &str) -> u64 {
        let Index { nodes, roots, children } = self.index();
        let later = roots.partition_point(|root| nodes[*root].value_at.0 <= first_line);
        let Some(mut node) = roots.get(later.saturating_sub(1)).copied() else { return first_line };
        for step in path.replace('[', ".[").split('.').filter(|step| !step.is_empty()) {
            let Some(child) = children.get(&(node, step.to_owned())) else { break };
            node = *child;
        }
        nodes[node].key_at.0
    }

    /// Returns the path and a description of the value of the innermost field whose key is at this position.
    pub fn key_at(&self, at: Position) -> Option<(String, &str)> {
        self.index().nodes.iter().rposition(|node| node.key_at == at).map(|node| self.describe(node))
    }

    /// Returns the path and a description of the outermost value that begins at this position.
    pub fn value_at(&self, at: Position) -> Option<(String, &str)> {
        self.index().nodes.iter().position(|node| node.value_at == at).map(|node| self.describe(node))
    }

    pub fn line_text(&self, line: u64) -> &str {
        self.text.lines().nth(line.saturating_sub(1) as usize).unwrap_or_default()
    }

    fn describe(&self, node: usize) -> (String, &str) {
        let nodes = &self.index().nodes;
        let ancestors = std::iter::successors(Some(node), |node| nodes[*node].parent);
        let mut steps: Vec<&str> = ancestors.map(|node| nodes[node].step.as_str()).collect();
        steps.reverse();
        (steps.join(".").replace(".[", "[").trim_start_matches('.').to_owned(), &nodes[node].found)
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| Index::build(&self.text))
    }
}

impl Index {
    /// Stops at a syntax error, and keeps the fields before it.
    fn build(text: &str) -> Index {
        let (mut index, mut open) = (Index::default(), Vec::<Open>::new());
        for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
            let at = (span.start.line() as u64, span.start.col() as u64 + 1);
            match event {
                Event::Scalar { value: text, .. } => {
                    let text: String = text.chars().take(MAX_QUOTED).collect();
                    match open.last_mut() {
                        Some(Open { items: None, key: key @ None, .. }) => *key = Some((text, at)),
                        parent => drop(index.add(parent, at, format!("\"{text}\""))),
                    }
                }
                Event::Alias { .. } => drop(index.add(open.last_mut(), at, "an alias".to_owned())),
                Event::SequenceStart { .. } => {
                    let node = index.add(open.last_mut(), at, "a list".to_owned());
                    open.push(Open { node, items: Some(0), key: None });
                }
                Event::MappingStart { .. } => {
                    let node = index.add(open.last_mut(), at, "a mapping".to_owned());
                    open.push(Open { node, items: None, key: None });
                }
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => drop(open.pop()),
                _ => {}
            }
        }
        index
    }

    fn add(&mut self, parent: Option<&mut Open>, value_at: Position, found: String) -> usize {
        let node = self.nodes.len();
        let (parent, (step, key_at)) = match parent {
            None => (None, (String::new(), value_at)),
            Some(Open { node, items: Some(items), .. }) => {
                *items += 1;
                (Some(*node), (format!("[{}]", *items - 1), value_at))
            }
            Some(Open { node, key, .. }) => {
                // A key that is not a scalar has no name, but its value still follows.
                let taken = key.take();
                *key = taken.is_none().then(|| (String::new(), value_at));
                (Some(*node), taken.unwrap_or((String::new(), value_at)))
            }
        };
        match parent {
            Some(parent) => drop(self.children.insert((parent, step.clone()), node)),
            None => self.roots.push(node),
        }
        self.nodes.push(Node { parent, step, key_at, value_at, found });
        node
    }
}
