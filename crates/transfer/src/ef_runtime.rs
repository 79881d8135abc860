//! The EF_RUNTIME of imported vector indexes, which most versions of Redis leave out of FT.INFO.
//!
//! A field keeps a value that the source reveals or that it has in the cluster already, unless the operator
//! names its index. Otherwise it gets the operator's value for all indexes, or the default with a warning.

use std::str::FromStr;

use crate::error::{Result, failed};
use crate::import::Import;
use crate::indexes::Indexes;
use crate::progress::notice;
use crate::report::name_of;
use crate::store::parsed;
use crate::streams::{Argv, texts};

const OPTION: &[u8] = b"EF_RUNTIME";
/// The default EF_RUNTIME of a vector index, in Redis and in kvorum.
const DEFAULT: u32 = 10;

/// The operator's EF_RUNTIME for one vector index or for all, written as `[INDEX=]N`.
#[derive(Clone, Debug)]
pub struct EfRuntime {
    index: Option<String>,
    value: u32,
}

impl FromStr for EfRuntime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (index, value) = match text.rsplit_once('=') {
            Some((index, value)) => (Some(index.to_owned()), value),
            None => (None, text),
        };
        let value = value.parse().ok().filter(|value| *value > 0);
        let value = value.ok_or("give a positive number, such as 100 or products=100")?;
        Ok(Self { index, value })
    }
}

/// An HNSW field, located within the arguments of an index definition.
struct Graph {
    name: Vec<u8>,
    /// The position of the argument that counts the field's options.
    count_at: usize,
    count: usize,
    /// The position of the value of EF_RUNTIME.
    value_at: Option<usize>,
}

impl Import {
    /// Adds an EF_RUNTIME argument to each HNSW field in `indexes`, before they are created in the cluster.
    pub(crate) async fn complete_indexes(
        &mut self,
        indexes: &mut Indexes,
        given: &[EfRuntime],
    ) -> Result<()> {
        for index in given.iter().filter_map(|one| one.index.as_ref()) {
            if (indexes.definitions.get(index.as_bytes()))
                .is_none_or(|args| graphs(args).is_empty())
            {
                return Err(failed!(
                    "--ef-runtime names {index}, which is not an index with an HNSW field: see FT._LIST"
                ));
            }
        }
        for (index, args) in &mut indexes.definitions {
            let there = self.index_in_target(index).await?.unwrap_or_default();
            // Go backwards, so that inserting arguments for one field does not shift the remaining fields.
            for graph in graphs(args).into_iter().rev() {
                let existing = graphs(&there)
                    .into_iter()
                    .find(|other| other.name == graph.name);
                let existing = existing.and_then(|graph| graph.value(&there));
                let known = graph
                    .value(args)
                    .or(existing.filter(|value| *value != DEFAULT));
                let value = choose(index, &graph.name, known, given);
                graph.set(args, value.to_string().into_bytes());
            }
        }
        Ok(())
    }

    /// Sets the operator's EF_RUNTIME values in the vector indexes that the cluster already has.
    pub(crate) async fn change_ef_runtime(&mut self, given: &[EfRuntime]) -> Result<()> {
        let mut indexes = Indexes::default();
        for name in texts(&self.target.read(b"", &[b"FT._LIST"]).await?) {
            let args = self.index_in_target(&name).await?;
            indexes.definitions.extend(args.map(|args| (name, args)));
        }
        self.complete_indexes(&mut indexes, given).await?;
        self.copy_indexes(&indexes, false).await?;
        self.report
            .complaint(false, false)
            .map_or(Ok(()), |why| Err(why.into()))
    }
}

impl Graph {
    fn value(&self, args: &[Vec<u8>]) -> Option<u32> {
        parsed(args.get(self.value_at?)?)
    }

    /// Sets EF_RUNTIME in FT.CREATE's `args`. If absent, adds it as the field's last option, like FT.INFO.
    fn set(&self, args: &mut Argv, value: Vec<u8>) {
        if let Some(at) = self.value_at {
            args[at] = value;
            return;
        }
        let end = self.count_at + 1 + self.count;
        args.splice(end..end, [OPTION.to_vec(), value]);
        args[self.count_at] = (self.count + 2).to_string().into_bytes();
    }
}

/// Chooses a field's EF_RUNTIME. Warns if it may not be the one that the operator expects.
fn choose(index: &[u8], field: &[u8], known: Option<u32>, given: &[EfRuntime]) -> u32 {
    let given_for = |index: Option<&[u8]>| {
        let found = given
            .iter()
            .rfind(|one| one.index.as_ref().map(String::as_bytes) == index);
        found.map(|one| one.value)
    };
    let warn = |what: &str| {
        let (index, field) = (name_of(index), name_of(field));
        notice(&format!(
            "warning: the EF_RUNTIME of the field {field} in the index {index} {what}. To change it before \
             clients write to the cluster, run the command again with --replace --ef-runtime {index}=N. \
             Later, drop the index and create it anew"
        ));
    };
    match (given_for(Some(index)), known, given_for(None)) {
        (Some(value), ..) | (None, None | Some(DEFAULT), Some(value)) => value,
        (None, Some(known), for_all) => {
            if for_all.is_some_and(|value| value != known) {
                warn(&format!("stays {known}"));
            }
            known
        }
        (None, None, None) => {
            warn(&format!(
                "becomes {DEFAULT}, since the source does not reveal it. Searches may miss more neighbours"
            ));
            DEFAULT
        }
    }
}

/// Finds the HNSW fields in FT.CREATE arguments. Each field must have `AS`, as when rebuilt from FT.INFO.
fn graphs(args: &[Vec<u8>]) -> Vec<Graph> {
    let graph_at = |(at, head): (usize, &[Vec<u8>])| {
        let is_graph = head[0] == b"AS" && head[2] == b"VECTOR" && head[3] == b"HNSW";
        let (first, count) = (at + 5, parsed::<usize>(&head[4]).filter(|_| is_graph)?);
        let option = args[first..]
            .get(..count)?
            .iter()
            .position(|arg| arg == OPTION);
        Some(Graph {
            name: head[1].clone(),
            count_at: first - 1,
            count,
            value_at: option.map(|option| first + option + 1),
        })
    };
    args.windows(5).enumerate().filter_map(graph_at).collect()
}
