//! Maps field paths to lines and back. The index is built on first use, which only an error causes.

use std::collections::HashMap;
use std::sync::OnceLock;

use serde_saphyr::granit_parser::{Event, Parser};

/// The most characters of a value that a message quotes.
const MAX_QUOTED_CHARS: usize = 64;

/// A line and a column, both counted from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub line: u64,
    pub column: u64,
}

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
    description: String,
}

/// A mapping or sequence whose end has not been read.
struct OpenCollection {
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
        let begun_documents = roots.partition_point(|root| nodes[*root].value_at.line <= first_line);
        let Some(mut node) = roots.get(begun_documents.saturating_sub(1)).copied() else { return first_line };
        for step in path.replace('[', ".[").split('.').filter(|step| !step.is_empty()) {
            let Some(child) = children.get(&(node, step.to_owned())) else { break };
            node = *child;
        }
        nodes[node].key_at.line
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
        (steps.join(".").replace(".[", "[").trim_start_matches('.').to_owned(), &nodes[node].description)
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| Index::build(&self.text))
    }
}

impl OpenCollection {
    /// Returns the step to the value at `value_at`, and the position of its key.
    fn next_step(&mut self, value_at: Position) -> (String, Position) {
        if let Some(items) = &mut self.items {
            let step = format!("[{items}]");
            *items += 1;
            return (step, value_at);
        }
        if let Some(key) = self.key.take() {
            return key;
        }
        // A key that is not a scalar has no name, but its value still follows.
        self.key = Some((String::new(), value_at));
        (String::new(), value_at)
    }
}

impl Index {
    /// Stops at a syntax error, and keeps the fields before it.
    fn build(text: &str) -> Index {
        let mut index = Index::default();
        let mut open = Vec::<OpenCollection>::new();
        for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
            let at = Position { line: span.start.line() as u64, column: span.start.col() as u64 + 1 };
            match event {
                Event::Scalar { value: text, .. } => {
                    let text: String = text.chars().take(MAX_QUOTED_CHARS).collect();
                    match open.last_mut() {
                        // The scalar is the next key of a mapping.
                        Some(OpenCollection { items: None, key: key @ None, .. }) => *key = Some((text, at)),
                        parent => {
                            index.add(parent, at, format!("\"{text}\""));
                        }
                    }
                }
                Event::Alias { .. } => {
                    index.add(open.last_mut(), at, "an alias".to_owned());
                }
                Event::SequenceStart { .. } => {
                    let node = index.add(open.last_mut(), at, "a list".to_owned());
                    open.push(OpenCollection { node, items: Some(0), key: None });
                }
                Event::MappingStart { .. } => {
                    let node = index.add(open.last_mut(), at, "a mapping".to_owned());
                    open.push(OpenCollection { node, items: None, key: None });
                }
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                    open.pop();
                }
                _ => {}
            }
        }
        index
    }

    /// Adds a value, and returns its node.
    fn add(&mut self, parent: Option<&mut OpenCollection>, value_at: Position, description: String) -> usize {
        let node = self.nodes.len();
        match parent {
            Some(parent) => {
                let (step, key_at) = parent.next_step(value_at);
                self.children.insert((parent.node, step.clone()), node);
                self.nodes.push(Node { parent: Some(parent.node), step, key_at, value_at, description });
            }
            None => {
                self.roots.push(node);
                self.nodes.push(Node {
                    parent: None,
                    step: String::new(),
                    key_at: value_at,
                    value_at,
                    description,
                });
            }
        }
        node
    }
}
