//! The sums of a counting phase over all shards: the statistics for scores, and the figures of FT.INFO.
//!
//! Documents, failures and statistics are exact at each shard's moment, except that FT.INFO does not validate
//! all documents that a build has yet to reach. Sizes are those of the indexes.

use kvorum_base::Reader;
use kvorum_base::cursor::{put_block, put_varint};

use crate::definition::Definition;
use crate::document::Document;
use crate::error::{LEFT_OUT, Result};
use crate::index::Index;
use crate::query::Statistics;
use crate::report::Report::{self, Count, Double};
use crate::value::add_count;

#[derive(Default, Debug)]
pub(crate) struct Counts {
    pub(crate) statistics: Statistics,
    pub(crate) building_shards: u64,
    /// The number of documents that shards had to scan, because they are still building the index.
    pub(crate) pending: u64,
    failures: u64,
    /// The smallest key that failed to index, and the reason.
    example: Option<[Vec<u8>; 2]>,
    terms: u64,
    postings: u64,
    unlinked_vectors: u64,
    dictionary_bytes: u64,
    record_bytes: u64,
    vector_bytes: u64,
}

impl Counts {
    pub(crate) fn new(statistics: Statistics) -> Self {
        Self {
            statistics,
            ..Self::default()
        }
    }

    pub(crate) fn with_sizes_of(self, index: &Index) -> Self {
        Self {
            terms: index.sizes().terms,
            postings: index.sizes().postings,
            unlinked_vectors: index.vector_backlog() as u64,
            dictionary_bytes: index.sizes().memory_bytes as u64,
            record_bytes: index.record_bytes() as u64,
            vector_bytes: index.vector_bytes() as u64,
            ..self
        }
    }

    pub(crate) fn maybe_add_failure(&mut self, document: &Document) {
        if let Some(reason) = document.failure()
            && reason != LEFT_OUT.as_bytes()
        {
            self.failures += 1;
            self.offer_example(document.key(), reason);
        }
    }

    pub(crate) fn encode(mut self, out: &mut Vec<u8>) {
        self.statistics.encode(out);
        self.sums()
            .into_iter()
            .for_each(|sum| put_varint(out, *sum));
        self.example
            .iter()
            .flatten()
            .for_each(|text| put_block(out, text));
    }

    pub(crate) fn merge(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        self.statistics.merge(reader)?;
        self.sums()
            .into_iter()
            .try_for_each(|sum| add_count(sum, reader))?;
        if !reader.is_empty() {
            self.offer_example(reader.block("key")?, reader.block("failure")?);
        }
        Ok(())
    }

    /// Builds the reply of FT.INFO. The figures about Redis's internals that clients expect are 0.
    pub(crate) fn into_report(self, definition: &Definition) -> Report {
        let documents = self.statistics.documents;
        let ratio = |part: u64, whole: u64| part as f64 / whole.max(1) as f64;
        let megabytes = |bytes| ratio(bytes, 1 << 20);
        let sizes = [self.dictionary_bytes, self.record_bytes, self.vector_bytes].map(megabytes);
        let [key, reason] = self.example.unwrap_or_else(|| ["N/A".into(), "N/A".into()]);
        let errors = vec![
            ("indexing failures", Count(self.failures)),
            ("last indexing error", Report::Text(reason)),
            ("last indexing error key", Report::Text(key)),
        ];
        let mut entries = definition.report();
        entries.extend([
            ("num_docs", Count(documents)),
            ("max_doc_id", Count(documents)),
            ("num_terms", Count(self.terms)),
            ("num_records", Count(self.postings)),
            ("inverted_sz_mb", Double(sizes[0])),
            ("doc_table_size_mb", Double(sizes[1])),
            ("vector_index_sz_mb", Double(sizes[2])),
            ("total_index_memory_sz_mb", Double(sizes.iter().sum())),
            (
                "records_per_doc_avg",
                Double(ratio(self.postings, documents)),
            ),
            (
                "bytes_per_record_avg",
                Double(ratio(self.dictionary_bytes, self.postings)),
            ),
            ("hash_indexing_failures", Count(self.failures)),
            ("indexing", Count(self.building_shards.min(1))),
            (
                "percent_indexed",
                Double(1.0 - ratio(self.pending, documents)),
            ),
            ("unlinked_vectors", Count(self.unlinked_vectors)),
            ("Index Errors", Report::Map(errors)),
        ]);
        let absent = [
            "offset_vectors_sz_mb",
            "sortable_values_size_mb",
            "key_table_size_mb",
            "offsets_per_term_avg",
            "offset_bits_per_record_avg",
        ];
        entries.extend(absent.map(|name| (name, Double(0.0))));
        Report::Map(entries)
    }

    fn offer_example(&mut self, key: &[u8], reason: &[u8]) {
        if self
            .example
            .as_ref()
            .is_none_or(|[least, _]| key < &least[..])
        {
            self.example = Some([key.to_vec(), reason.to_vec()]);
        }
    }

    fn sums(&mut self) -> [&mut u64; 9] {
        [
            &mut self.building_shards,
            &mut self.pending,
            &mut self.failures,
            &mut self.terms,
            &mut self.postings,
            &mut self.unlinked_vectors,
            &mut self.dictionary_bytes,
            &mut self.record_bytes,
            &mut self.vector_bytes,
        ]
    }
}
