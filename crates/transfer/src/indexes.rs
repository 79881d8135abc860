//! The definitions of search indexes, and how they are copied into and out of the cluster.
//!
//! Their format in Redis's files changes with each release, so they are read from a running server, by
//! FT.INFO. A backup has them as rows of the catalog.

use std::collections::BTreeMap;
use std::thread::sleep;

use kvorum_client::reply_text;
use kvorum_kv::catalog::{Catalog, DICTIONARY_ROW, INDEX_ROW, rows_of};
use kvorum_kv::limits::{DICTIONARIES_MAX, INDEXES_MAX};
use kvorum_kv::search::{DATABASE, Definition, blocks_in, rows};
use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

use crate::backup::restore::{Options, SPREAD};
use crate::error::{Result, failed};
use crate::import::Import;
use crate::moment::nodes::Nodes;
use crate::progress::notice;
use crate::report::{Report, name_of};
use crate::source::Source;
use crate::streams::{Argv, texts};

/// The report's message for search indexes found in an imported file. It is printed after a count.
pub(crate) const IN_FILES: &str = "modules have search indexes, which are not read from files: run FT.CREATE \
    again, or import from the running server";
const NOT_COPIED: &str = "search indexes are not copied";
const UNLISTED: &str = "servers refuse FT._LIST, so their search indexes are not copied";
const NO_SYNONYMS: &str = "search indexes are copied without synonyms, since FT.SYNDUMP is refused";

/// The search indexes of a server, by name.
#[derive(Default)]
pub(crate) struct Indexes {
    /// The arguments of FT.CREATE.
    pub(crate) definitions: BTreeMap<Vec<u8>, Argv>,
    /// The words of each synonym group.
    synonyms: BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Argv>>,
}

impl Indexes {
    /// Adds the index definitions of a server. One without a search module has none.
    pub(crate) async fn add(&mut self, source: &mut Source, report: &mut Report) -> Result<()> {
        let listed = source.reply_to(&[b"FT._LIST"]).await?;
        if listed.starts_with(b"-NOPERM") {
            let info = source.reply_to(&[b"INFO", b"search"]).await?;
            if !String::from_utf8_lossy(&info).contains("number_of_indexes:0") {
                report.leave_out_once(UNLISTED, reply_text(&listed));
            }
        }
        for name in texts(&listed) {
            match Definition::args_of_info(&source.reply_to(&[b"FT.INFO", &name]).await?) {
                Ok(args) => {
                    let dump = source.reply_to(&[b"FT.SYNDUMP", &name]).await?;
                    if dump.starts_with(b"-NOPERM") {
                        report.leave_out_once(NO_SYNONYMS, name_of(&name));
                    }
                    self.synonyms
                        .insert(name.clone(), groups_in(&dump).unwrap_or_default());
                    self.definitions.insert(name, args);
                }
                Err(why) => {
                    report
                        .leave_out_once(NOT_COPIED, format!("{}: {}", name_of(&name), why.text()));
                }
            }
        }
        Ok(())
    }
}

/// Inverts a reply to FT.SYNDUMP, which maps words to synonym groups, into the words of each group.
fn groups_in(dump: &[u8]) -> Option<BTreeMap<Vec<u8>, Argv>> {
    let (mut elements, mut groups) = (Elements::new(dump), BTreeMap::<_, Argv>::new());
    for _ in 0..elements.array()? / 2 {
        let arg = elements.text()?;
        for _ in 0..elements.array()? {
            let members = groups.entry(elements.text()?.to_vec()).or_default();
            members.push(arg.to_vec());
        }
    }
    Some(groups)
}

/// Translates an index command of a replication stream for the cluster; `None` for other commands.
pub(crate) fn replicated(command: &[&[u8]]) -> Option<Argv> {
    let (name, rest) = command.split_first()?;
    let verb = name
        .strip_prefix(b"_")
        .unwrap_or(name)
        .strip_prefix(b"FT.")?;
    let verb = verb.strip_prefix(b"_").unwrap_or(verb);
    let (verb, rest) = match verb
        .strip_suffix(b"IFNX")
        .or(verb.strip_suffix(b"IFX"))
        .unwrap_or(verb)
    {
        // Drop the index but keep its documents: the source sends its own DEL for any that it deletes.
        b"DROP" | b"DROPINDEX" => (&b"DROPINDEX"[..], rest.get(..1)?),
        verb @ (b"CREATE" | b"ALTER" | b"ALIASADD" | b"ALIASUPDATE" | b"ALIASDEL") => (verb, rest),
        verb @ (b"SYNUPDATE" | b"DICTADD" | b"DICTDEL") => (verb, rest),
        _ => return None,
    };
    Some(
        [[b"FT.", verb].concat()]
            .into_iter()
            .chain(rest.iter().map(|arg| arg.to_vec()))
            .collect(),
    )
}

impl Import {
    /// Defines indexes in the cluster. If one exists with another definition, the import fails before any key
    /// is copied, unless `--replace` or `skips` is set.
    pub(crate) async fn copy_indexes(&mut self, indexes: &Indexes, skips: bool) -> Result<()> {
        for (name, args) in &indexes.definitions {
            match self.index_in_target(name).await? {
                Some(there) if there == *args => {
                    self.copy_synonyms(name, indexes).await?;
                    continue;
                }
                Some(_) if self.replaces => {
                    drop(self.target.read(b"", &[b"FT.DROPINDEX", name]).await?);
                }
                Some(_) if skips => {
                    self.report.kept.insert(shown(name));
                    continue;
                }
                Some(_) => {
                    return Err(failed!(
                        "the target has another index {} already. No key is copied. Add --replace to \
                         overwrite the index, or --skip to keep it",
                        name_of(name)
                    ));
                }
                None => {}
            }
            let create = [&b"FT.CREATE"[..]]
                .into_iter()
                .chain(args.iter().map(Vec::as_slice));
            let reply = self.target.read(b"", &Vec::from_iter(create)).await?;
            // Check that the index exists. FT.CREATE's reply may be an error from a retry of a success.
            match self.index_in_target(name).await? {
                Some(_) => {
                    self.report.indexes += 1;
                    self.copy_synonyms(name, indexes).await?;
                }
                None => drop(self.report.refused.insert(shown(name), reply_text(&reply))),
            }
        }
        Ok(())
    }

    async fn copy_synonyms(&mut self, name: &[u8], indexes: &Indexes) -> Result<()> {
        for (group, args) in indexes.synonyms.get(name).into_iter().flatten() {
            let head = [b"FT.SYNUPDATE", name, group, b"SKIPINITIALSCAN"].into_iter();
            let update = Vec::from_iter(head.chain(args.iter().map(Vec::as_slice)));
            let reply = self.target.read(b"", &update).await?;
            if reply.starts_with(b"-") {
                self.report.refused.insert(shown(name), reply_text(&reply));
            }
        }
        Ok(())
    }

    pub(crate) async fn compare_indexes(&mut self, indexes: &Indexes) -> Result<()> {
        for name in indexes.definitions.keys() {
            if self.index_in_target(name).await?.is_none() {
                self.report.different.insert(shown(name));
            }
        }
        Ok(())
    }

    pub(crate) async fn index_in_target(&mut self, name: &[u8]) -> Result<Option<Argv>> {
        self.target.select(0);
        Ok(Definition::args_of_info(&self.target.read(b"", &[b"FT.INFO", name]).await?).ok())
    }
}

/// Creates the search indexes, aliases and dictionaries that the backup has and a live cluster lacks. Returns
/// their names. A restore of only some keys creates none, since an index may have been dropped on purpose.
/// Warns of each definition that stays missing or differs from the backup.
pub(crate) fn restore_missing(
    nodes: &mut Nodes<'_>,
    backed_up: &[(Vec<u8>, Vec<u8>)],
    options: &Options,
) -> Result<Vec<String>> {
    let mut wanted = Vec::from_iter(backed_up.iter().filter(|(name, _)| is_of_search(name)));
    if wanted.is_empty() || options.database.is_some_and(|only| only != DATABASE) {
        return Ok(Vec::new());
    }
    // An alias needs its index first.
    wanted.sort_by_key(|(_, row)| rows::alias_in(row).is_some());
    let catalog = nodes.put_rows(&[])?;
    let of_kind = |kind| BTreeMap::from_iter(rows_of(catalog.rows(), kind));
    let (mut indexes, mut dictionaries) = (of_kind(INDEX_ROW), of_kind(DICTIONARY_ROW));
    let mut added = Vec::new();
    for (row_name, row) in wanted {
        let (name, is_index) = (&row_name[1..], row_name[0] == INDEX_ROW);
        let (kind, present, count_max) = match is_index {
            true => ("search index", &mut indexes, INDEXES_MAX),
            false => ("dictionary", &mut dictionaries, DICTIONARIES_MAX),
        };
        let is_defined = |index: &[u8]| {
            present
                .get(index)
                .is_some_and(|row| rows::alias_in(row).is_none())
        };
        let why = match present.get(name) {
            Some(there) if *there == &row[..] => continue,
            Some(_) => "the cluster keeps its own definition, which differs",
            None if options.pattern.as_deref() != Some("*") => "only --match '*' restores indexes",
            None if present.len() >= count_max => "the cluster has too many of them",
            None if is_index && !rows::alias_in(row).is_none_or(is_defined) => {
                "it is an alias of a missing index"
            }
            None => {
                present.insert(name, &row[..]);
                added.push((&row_name[..], &row[..]));
                continue;
            }
        };
        notice(&format!(
            "warning: the {kind} {} is not restored: {why}",
            name_of(name)
        ));
    }
    if !added.is_empty() {
        nodes.set_rows(&catalog, &added)?;
        sleep(SPREAD);
    }
    Ok(added.iter().map(|(name, _)| name_of(&name[1..])).collect())
}

/// Returns true for the name of a catalog row that holds a search index, an alias or a dictionary.
pub(crate) fn is_of_search(name: &[u8]) -> bool {
    matches!(name, [INDEX_ROW | DICTIONARY_ROW, ..])
}

/// Returns the commands that create a catalog's indexes, synonyms, aliases and dictionaries, in RESP.
pub(crate) fn commands_of(catalog: &Catalog) -> Vec<u8> {
    let mut out = Vec::new();
    let mut replies = Replies::stored(&mut out);
    let mut put =
        |head: &[&[u8]], rest: Vec<&[u8]>| replies.bulk_array([head, &rest].concat().iter());
    for (name, row) in rows::all(catalog) {
        let Some(definition) = rows::definition_in(row) else {
            continue;
        };
        put(
            &[b"FT.CREATE"],
            definition.args().iter().map(Vec::as_slice).collect(),
        );
        let blocks = Vec::from_iter(blocks_in(definition.synonyms().encoded()));
        for group in blocks
            .as_chunks()
            .0
            .chunk_by(|[one, _], [next, _]| one == next)
        {
            put(
                &[b"FT.SYNUPDATE", name, group[0][0]],
                group.iter().map(|[_, arg]| *arg).collect(),
            );
        }
    }
    for (alias, row) in rows::all(catalog) {
        if let Some(index) = rows::alias_in(row) {
            put(&[b"FT.ALIASADD", alias], vec![index]);
        }
    }
    for (name, row) in rows_of(catalog.rows(), DICTIONARY_ROW) {
        put(&[b"FT.DICTADD", name], blocks_in(row).collect());
    }
    out
}

fn shown(name: &[u8]) -> String {
    format!("{} (index)", name_of(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicated_commands_get_their_public_names() {
        for (line, wanted) in [
            (
                "_FT._CREATEIFNX a SCHEMA t TAG",
                Some("FT.CREATE a SCHEMA t TAG"),
            ),
            ("FT._DROPINDEXIFX a DD", Some("FT.DROPINDEX a")),
            ("FT.ALIASUPDATE b a", Some("FT.ALIASUPDATE b a")),
            ("_FT.SYNUPDATE a g b", Some("FT.SYNUPDATE a g b")),
            ("FT.SUGADD a b 1", None),
            ("SET a b", None),
        ] {
            let found = replicated(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
            assert_eq!(found.map(|args| args.join(&b' ')), wanted.map(Vec::from));
        }
    }
}
