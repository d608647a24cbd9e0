//! Permission checks for ranges whose end is before their start.
//!
//! Such a range contains no key, yet etcd denies some of them, depending on the shape of the tree
//! that holds a user's permissions: it skips a subtree if all its permissions start after the
//! range's end. This decides whether a transaction with such a range takes effect, so keel's
//! members must reach the same result as etcd's. This is the same tree: a red-black tree (Cormen et
//! al., chapter 13), ordered by start and then by end, built in the order in which the permissions
//! were granted. etcd 3.5 and 3.6 order it by start alone, so keel proposes no transaction with such a range:
//! see `proto/wire/src/messages/convert/empty_ranges.rs`.

use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Ordering;

/// The start of a range and its end; `None` means no end.
pub(super) type Span = (Bytes, Option<Bytes>);

/// Whether etcd finds a permission for a range whose end `to` is before its start `from`.
pub(super) fn has_permission(granted: &[Span], from: &[u8], to: &[u8]) -> bool {
    let mut tree = SpanTree::default();
    for span in granted {
        tree.insert(span);
    }
    let root = tree.root;
    tree.compute_max_end(root);
    tree.has_match(root, from, to)
}

const NONE: usize = usize::MAX;

struct SpanNode<'a> {
    span: &'a Span,
    /// The highest end among this node and those below it.
    max_end: Option<&'a [u8]>,
    parent: usize,
    /// The left and the right child.
    child_nodes: [usize; 2],
    red: bool,
}

struct SpanTree<'a> {
    nodes: Vec<SpanNode<'a>>,
    root: usize,
}

impl Default for SpanTree<'_> {
    fn default() -> Self {
        SpanTree { nodes: Vec::new(), root: NONE }
    }
}

impl<'a> SpanTree<'a> {
    fn insert(&mut self, span: &'a Span) {
        let new = self.nodes.len();
        let (mut parent, mut side, mut next) = (NONE, 0, self.root);
        while next != NONE {
            parent = next;
            let (there, end) = self.nodes[next].span;
            let before =
                span.0.cmp(there).then_with(|| cmp_ends(span.1.as_deref(), end.as_deref()));
            side = usize::from(before != Ordering::Less);
            next = self.nodes[next].child_nodes[side];
        }
        self.nodes.push(SpanNode {
            span,
            max_end: None,
            parent,
            child_nodes: [NONE; 2],
            red: true,
        });
        match parent {
            NONE => self.root = new,
            parent => self.nodes[parent].child_nodes[side] = new,
        }
        self.balance(new);
    }

    fn is_red(&self, node: usize) -> bool {
        node != NONE && self.nodes[node].red
    }

    /// Restores the rule that a red node has no red child.
    fn balance(&mut self, mut node: usize) {
        while self.is_red(self.nodes[node].parent) {
            let parent = self.nodes[node].parent;
            let above = self.nodes[parent].parent;
            let side = usize::from(self.nodes[above].child_nodes[1] == parent);
            let uncle = self.nodes[above].child_nodes[1 - side];
            self.nodes[above].red = true;
            if self.is_red(uncle) {
                self.nodes[parent].red = false;
                self.nodes[uncle].red = false;
                node = above;
                continue;
            }
            if self.nodes[parent].child_nodes[1 - side] == node {
                node = parent;
                self.rotate(node, side);
            }
            let parent = self.nodes[node].parent;
            self.nodes[parent].red = false;
            self.rotate(above, 1 - side);
        }
        let root = self.root;
        self.nodes[root].red = false;
    }

    /// Rotates a node down to `side`: its child on the other side takes its place.
    fn rotate(&mut self, node: usize, side: usize) {
        let up = self.nodes[node].child_nodes[1 - side];
        let inner = self.nodes[up].child_nodes[side];
        let parent = self.nodes[node].parent;
        self.nodes[node].child_nodes[1 - side] = inner;
        if inner != NONE {
            self.nodes[inner].parent = node;
        }
        self.nodes[up].parent = parent;
        match parent {
            NONE => self.root = up,
            parent => {
                let right = usize::from(self.nodes[parent].child_nodes[1] == node);
                self.nodes[parent].child_nodes[right] = up;
            }
        }
        self.nodes[up].child_nodes[side] = node;
        self.nodes[node].parent = up;
    }

    /// Computes the highest end for a node and all below it.
    fn compute_max_end(&mut self, node: usize) {
        if node == NONE {
            return;
        }
        let mut last = self.nodes[node].span.1.as_deref();
        for below in self.nodes[node].child_nodes {
            self.compute_max_end(below);
            if below != NONE && cmp_ends(self.nodes[below].max_end, last) == Ordering::Greater {
                last = self.nodes[below].max_end;
            }
        }
        self.nodes[node].max_end = last;
    }

    /// Searches the tree in the same way as etcd.
    fn has_match(&self, node: usize, from: &[u8], to: &[u8]) -> bool {
        if node == NONE {
            return false;
        }
        let SpanNode { span: (begin, end), max_end: reach, child_nodes: [left, right], .. } =
            &self.nodes[node];
        if from < begin.as_ref() {
            return self.has_match(*left, from, to);
        }
        if end.as_ref().is_none_or(|end| from < end.as_ref()) {
            return true;
        }
        let passes_over = begin.as_ref() >= to || reach.is_some_and(|reach| reach <= from);
        !passes_over && (self.has_match(*left, from, to) || self.has_match(*right, from, to))
    }
}

/// Compares two ends. `None` is the highest.
fn cmp_ends(one: Option<&[u8]>, other: Option<&[u8]>) -> Ordering {
    match (one, other) {
        (Some(one), Some(other)) => one.cmp(other),
        (one, other) => one.is_none().cmp(&other.is_none()),
    }
}
