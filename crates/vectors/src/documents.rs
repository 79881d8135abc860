//! Which document has which nodes, and which documents wait for the graph.
//!
//! A document may have many vectors, and many documents may share one. Each pair of a document and a node is
//! a *posting*, which is in two linked lists: the document's and the node's. The node's list is doubly
//! linked, so that removing one of a million equal documents takes constant time.

use std::iter::from_fn;

use crate::store::Node;
use crate::table::{IdPool, Stack, Table};

#[derive(Clone, Copy, Default)]
struct Posting {
    document: u32,
    node: Node,
    next_of_document: Option<u32>,
    next_of_node: Option<u32>,
    previous_of_node: Option<u32>,
}

/// Maps documents to their vectors' graph nodes, and back. A clone is a snapshot.
#[derive(Clone, Default)]
pub(crate) struct Documents {
    postings: Table<Posting>,
    posting_ids: IdPool,
    first_of_document: Table<Option<u32>>,
    first_of_node: Table<Option<u32>>,
    /// The number of documents that have a vector.
    len: usize,
}

/// The documents with a vector that may not be in the HNSW graph yet. Every query compares them exactly.
#[derive(Default)]
pub(crate) struct Pending {
    /// The pending document ids, without duplicates. A removed document stays until it is popped.
    stack: Stack,
    is_on_stack: Table<bool>,
}

impl Documents {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Attaches a vector's node to a document, at the front of the document's list of nodes.
    pub(crate) fn prepend(&mut self, document: u32, node: Node) {
        let id = self.posting_ids.allocate();
        let posting = Posting {
            document,
            node,
            next_of_document: self.first_of_document.get_mut(document).replace(id),
            next_of_node: self.first_of_node.get_mut(node.0).replace(id),
            previous_of_node: None,
        };
        if let Some(next) = posting.next_of_node {
            self.postings.get_mut(next).previous_of_node = Some(id);
        }
        *self.postings.get_mut(id) = posting;
        self.len += usize::from(posting.next_of_document.is_none());
    }

    /// Detaches one of a document's vectors from it, and returns that vector's node.
    pub(crate) fn pop(&mut self, document: u32) -> Option<Node> {
        let id = self.first_of_document.get(document)?;
        let posting = self.postings.get(id);
        *self.first_of_document.get_mut(document) = posting.next_of_document;
        match posting.previous_of_node {
            Some(previous) => self.postings.get_mut(previous).next_of_node = posting.next_of_node,
            None => *self.first_of_node.get_mut(posting.node.0) = posting.next_of_node,
        }
        if let Some(next) = posting.next_of_node {
            self.postings.get_mut(next).previous_of_node = posting.previous_of_node;
        }
        self.posting_ids.release(id);
        self.len -= usize::from(posting.next_of_document.is_none());
        Some(posting.node)
    }

    pub(crate) fn nodes_of(&self, document: u32) -> impl Iterator<Item = Node> {
        let first = self.first_of_document.get(document);
        self.list(first, |posting| posting.next_of_document)
            .map(|posting| posting.node)
    }

    pub(crate) fn with_node(&self, node: Node) -> impl Iterator<Item = u32> {
        let first = self.first_of_node.get(node.0);
        self.list(first, |posting| posting.next_of_node)
            .map(|posting| posting.document)
    }

    pub(crate) fn uses(&self, node: Node) -> bool {
        self.first_of_node.get(node.0).is_some()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.postings.memory_bytes()
            + self.posting_ids.memory_bytes()
            + self.first_of_document.memory_bytes()
            + self.first_of_node.memory_bytes()
    }

    pub(crate) fn into_garbage(self) -> impl Iterator<Item = u64> {
        (self.postings.into_garbage())
            .chain(self.first_of_document.into_garbage())
            .chain(self.first_of_node.into_garbage())
    }

    /// Checks that the lists by document and the lists by node hold the same pairs.
    pub(crate) fn check(&self, nodes: impl Iterator<Item = Node>) {
        let pairs = |node| self.with_node(node).map(move |document| (document, node));
        let mut pairs: Vec<_> = nodes.flat_map(pairs).collect();
        assert_eq!(pairs.len(), self.posting_ids.in_use());
        pairs.sort_unstable();
        let documents = pairs.chunk_by(|a, b| a.0 == b.0);
        assert_eq!(documents.clone().count(), self.len);
        for expected in documents {
            let document = expected[0].0;
            let mut listed: Vec<_> = self
                .nodes_of(document)
                .map(|node| (document, node))
                .collect();
            listed.sort_unstable();
            assert_eq!(listed, expected);
        }
    }

    fn list(
        &self,
        mut id: Option<u32>,
        next: impl Fn(Posting) -> Option<u32>,
    ) -> impl Iterator<Item = Posting> {
        from_fn(move || {
            let posting = self.postings.get(id?);
            id = next(posting);
            Some(posting)
        })
    }
}

impl Pending {
    pub(crate) fn insert(&mut self, document: u32) {
        if !self.contains(document) {
            *self.is_on_stack.get_mut(document) = true;
            self.stack.push(document);
        }
    }

    pub(crate) fn pop(&mut self) {
        if let Some(document) = self.stack.pop() {
            *self.is_on_stack.get_mut(document) = false;
        }
    }

    pub(crate) fn contains(&self, document: u32) -> bool {
        self.is_on_stack.get(document)
    }

    pub(crate) fn stack(&self) -> &Stack {
        &self.stack
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.stack.memory_bytes() + self.is_on_stack.memory_bytes()
    }

    pub(crate) fn check(&self) {
        let mut stack = self.stack.clone();
        for document in from_fn(|| stack.pop()) {
            assert!(self.contains(document), "document {document}");
        }
    }
}
