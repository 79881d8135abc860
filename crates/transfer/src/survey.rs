//! What kvorum would refuse of a running server, and how much memory the rest needs. Nothing is written.
//!
//! The values are read as an import reads them, since no command tells the size of the largest element.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_base::words::counted;
use kvorum_client::Runtime;
use kvorum_kv::command::{refused, table};
use kvorum_kv::limits::{BULK_BYTES_DEFAULT, KEY_BYTES_MAX};
use kvorum_kv::types::ValueType;
use kvorum_tls::Tls;
use serde::Serialize;

use crate::address::Address;
use crate::error::Result;
use crate::file::known_database;
use crate::indexes::Indexes;
use crate::plain::elements_of;
use crate::progress::Progress;
use crate::report::{Named, Report, name_of};
use crate::setup::Setup;
use crate::source::{Head, Load, Reader, Source};
use crate::units::amount;

/// Commands that replicas and imports send, so that their calls tell nothing of the application.
const OF_COPYING: [&str; 5] = ["psync", "replconf", "sync", "spexpiretime", "bless|scan"];

/// The result of `ctl import --check`.
#[derive(Default, Debug, Serialize)]
pub struct Survey {
    keys: u64,
    /// The keys' memory usage as the source reports it. kvorum would need about as much.
    bytes: u64,
    /// The calls of each command since the source's start.
    commands: BTreeMap<String, u64>,
    /// The called commands that kvorum lacks, each with the reason.
    refused_commands: BTreeMap<String, &'static str>,
    /// Keys, indexes, users and settings, by what is wrong with them.
    refused: BTreeMap<String, Named>,
    /// The users and settings that the source does not tell.
    to_do: Vec<String>,
}

/// Reads all databases of a server, or of all primaries of its cluster.
pub fn of_server(from: &Address, tls: &Tls, pattern: Option<&str>) -> Result<Survey> {
    let (mut survey, mut report, mut progress) = (
        Survey::default(),
        Report::default(),
        Progress::new("checked", None),
    );
    let done: Result<()> = Runtime::new()?.block_on(async {
        for (at, source) in Source::all(from, tls).await?.iter_mut().enumerate() {
            survey.add_commands(&String::from_utf8_lossy(
                &source.query(&[b"INFO", b"commandstats"]).await?,
            ));
            // Reading must not change which keys the server evicts next. Old servers lack this command.
            source.reply_to(&[b"CLIENT", b"NO-TOUCH", b"ON"]).await?;
            Indexes::default().add(source, &mut report).await?;
            if at == 0 {
                Setup::read(source, &mut report).await?;
            }
            for database in [
                vec![from.database.unwrap_or(0)],
                source.facts().await?.other_databases,
            ]
            .concat()
            {
                source.select(database).await?;
                source.add_blessed(pattern, &mut report).await?;
                survey
                    .add_keys(Reader::all(source, pattern), database, &mut progress)
                    .await?;
            }
        }
        Ok(())
    });
    progress.end();
    (survey.keys, survey.to_do) = (progress.keys, report.to_do);
    survey.refused.extend(
        report
            .left_out
            .into_iter()
            .map(|(what, named)| (what.to_owned(), named)),
    );
    done.map(|()| survey)
}

impl Survey {
    /// Returns true if kvorum would refuse nothing.
    #[must_use]
    pub fn fits(&self) -> bool {
        self.refused.is_empty() && self.refused_commands.is_empty()
    }

    fn add_commands(&mut self, info: &str) {
        let lines = info
            .lines()
            .filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(":calls="));
        for (name, rest) in lines.filter(|(name, _)| !OF_COPYING.contains(name)) {
            let Some(calls @ 1..) = rest
                .split(',')
                .next()
                .and_then(|calls| calls.parse::<u64>().ok())
            else {
                continue;
            };
            let shown = kvorum_client::printable(name.replace('|', " ").to_uppercase());
            self.refused_commands
                .extend(why_refused(name).map(|why| (shown.clone(), why)));
            *self.commands.entry(shown).or_default() += calls;
        }
    }

    async fn add_keys(
        &mut self,
        mut reader: Reader<'_>,
        database: u32,
        progress: &mut Progress,
    ) -> Result<()> {
        let mut note = |key: &[u8], lacked_type: Option<&str>, is_too_long: bool| {
            progress.add(1, 0);
            let what = match lacked_type {
                Some(name) => &format!(
                    "keys have the type {}, which kvorum lacks",
                    kvorum_client::printable(name)
                ),
                None if known_database(database.into()).is_none() => {
                    "keys are in databases above 15"
                }
                None if key.len() > KEY_BYTES_MAX => "keys have a name of over 64 KiB",
                None if is_too_long => {
                    "keys have a value or an element of over 128 MiB: raise proto-max-bulk-len"
                }
                None => return,
            };
            self.refused
                .entry(what.to_owned())
                .or_default()
                .add(format!("{} (database {database})", name_of(key)));
        };
        loop {
            let load = reader.next().await?;
            for (name, key) in reader.others.drain(..) {
                note(
                    &key,
                    ValueType::named(name.as_bytes()).is_none().then_some(&name),
                    false,
                );
            }
            match load {
                Some(Load::Small(all)) => all
                    .iter()
                    .for_each(|record| note(&record.key, None, is_too_long(&record.args()))),
                Some(Load::Large(head)) => note(
                    &head.key,
                    None,
                    has_long_element(reader.source, &head).await?,
                ),
                Some(Load::TooLong(key)) => note(&key, None, true),
                None => break,
            }
        }
        self.bytes += reader.source_bytes;
        Ok(())
    }
}

fn why_refused(name: &str) -> Option<&'static str> {
    if let Some(spec) = table::with_subcommands().find(|spec| spec.name.eq_ignore_ascii_case(name))
    {
        let note = refused::difference(spec.name).unwrap_or(spec.summary);
        return note.starts_with("Refused").then_some(note);
    }
    let container = name.split('|').next()?.as_bytes();
    let reason = refused::reason(name.as_bytes()).or_else(|| refused::reason(container));
    // If kvorum lists no subcommands for a command, accept any `command|subcommand` name for it.
    let is_known = table::lookup(container).is_some_and(|spec| spec.subcommands.is_empty());
    reason.or((!is_known).then_some("kvorum does not know it"))
}

/// Returns true if an argument is longer than a cluster accepts by default.
fn is_too_long(args: &[&[u8]]) -> bool {
    const _: () = assert!(BULK_BYTES_DEFAULT == 128 << 20, "the text says so");
    args.iter().any(|arg| arg.len() > BULK_BYTES_DEFAULT)
}

async fn has_long_element(source: &mut Source, head: &Head) -> Result<bool> {
    let (mut walk, _) = source.walk(head).await?;
    while let Some(part) = source.part(head, &mut walk).await? {
        if is_too_long(&elements_of(&part).unwrap_or_default()) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl fmt::Display for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (size, planned) = (amount(self.bytes), amount(self.bytes / 5 * 9));
        writeln!(
            f,
            "{} about {size}: plan {planned} of memory for them on each of three nodes",
            counted(self.keys, "keys take")
        )?;
        writeln!(
            f,
            "{} in use, and kvorum lacks {}",
            counted(self.commands.len(), "commands are"),
            self.refused_commands.len()
        )?;
        for (name, why) in &self.refused_commands {
            writeln!(
                f,
                "  {name} ({}): {why}",
                counted(self.commands[name], "calls")
            )?;
        }
        self.to_do
            .iter()
            .try_for_each(|line| writeln!(f, "{line}"))?;
        self.refused
            .iter()
            .try_for_each(|(what, named)| write!(f, "{}", named.listed(what)))
    }
}
