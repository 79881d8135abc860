//! The nodes of a cluster, for requests about slots and views, which no router takes.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::{Builder, scope, sleep};
use std::time::{Duration, Instant};

use kvorum_base::SlotSet;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_kv::Catalog;
use kvorum_kv::limits::MARK_LIFE_MS;
use kvorum_resp::answer::Elements;
use kvorum_resp::request::put_words;
use tokio::runtime::Runtime;

use super::View;
use crate::ctl::import::target::{PATIENCE, PAUSE, connect_as, is_passing, said};
use crate::ctl::survey::Survey;
use crate::link::{Link, Login, NO_REPLY};

/// How long a word about a view is repeated. A view that hears nothing ends by itself.
const BRIEFLY: Duration = Duration::from_secs(5);

/// Some slots, the node whose primary answered for them, and its result.
pub(in crate::ctl::import) struct Covered {
    pub(in crate::ctl::import) slots: SlotSet,
    pub(in crate::ctl::import) address: String,
    pub(in crate::ctl::import) result: Vec<u8>,
}

/// Client ports of nodes, with a connection to those that were asked.
pub(in crate::ctl) struct Nodes<'a> {
    runtime: &'a Runtime,
    login: Login,
    pub(in crate::ctl::import) addresses: Vec<String>,
    /// The name of its connections; set it before the first request.
    pub(in crate::ctl::import) name: &'static str,
    links: BTreeMap<String, Link>,
}

impl<'a> Nodes<'a> {
    /// The running nodes of the cluster that has these nodes or routers, and what they say of themselves.
    pub(in crate::ctl) fn find(
        runtime: &'a Runtime,
        named: &[String],
        login: &Login,
    ) -> Result<(Self, Survey), String> {
        login.use_for_http();
        let survey = Survey::take(named);
        survey.entrances()?;
        let addresses = survey.running().map(|node| node.addresses.client.clone());
        let mut nodes = Self::new(runtime, addresses.collect(), login);
        let mut pings = nodes
            .addresses
            .clone()
            .into_iter()
            .map(|address| nodes.ask(&address, &[b"PING"]));
        let first = pings.next().ok_or("no node answers")?;
        if let Err(why) = first
            && !pings.any(|ping| ping.is_ok())
        {
            return Err(why);
        }
        drop(pings);
        nodes.links.clear();
        Ok((nodes, survey))
    }

    fn new(runtime: &'a Runtime, addresses: Vec<String>, login: &Login) -> Self {
        Self {
            runtime,
            login: login.clone(),
            addresses,
            name: "",
            links: BTreeMap::new(),
        }
    }

    /// One node's reply, also if that is an error. `Err` if it gives none.
    pub(in crate::ctl::import) fn ask(
        &mut self,
        address: &str,
        words: &[&[u8]],
    ) -> Result<Vec<u8>, String> {
        let mut request = Vec::new();
        put_words(&mut request, words);
        self.ask_together(&[(address, request)])?
            .pop()
            .ok_or_else(|| NO_REPLY.into())
    }

    /// Sends short requests to their nodes, and only then waits for the replies.
    pub(super) fn ask_together(
        &mut self,
        requests: &[(&str, Vec<u8>)],
    ) -> Result<Vec<Vec<u8>>, String> {
        let Self {
            runtime,
            login,
            name,
            links,
            ..
        } = self;
        let replies = runtime.block_on(async {
            for (address, _) in requests {
                if !links.contains_key(*address) {
                    links.insert(
                        (*address).to_owned(),
                        connect_as(address, login, name).await?,
                    );
                }
            }
            let at = |address: &str, error: String| format!("{address}: {error}");
            for (address, request) in requests {
                let link = links.get_mut(*address).ok_or(NO_REPLY)?;
                link.send(request)
                    .await
                    .map_err(|error| at(address, error))?;
            }
            let mut replies = Vec::new();
            for (address, _) in requests {
                let link = links.get_mut(*address).ok_or(NO_REPLY)?;
                replies.extend(
                    link.exchange(&[], 1)
                        .await
                        .map_err(|error| at(address, error))?,
                );
            }
            Ok(replies)
        });
        // The other connections may have replies on their way.
        replies.inspect_err(|_: &String| links.clear())
    }

    /// Asks the nodes in turn and follows redirects, until a primary answers. Gives its address and its
    /// reply. The request must bear being sent twice.
    pub(in crate::ctl) fn ask_primary(
        &mut self,
        words: &[&[u8]],
        patience: Duration,
    ) -> Result<(String, Vec<u8>), String> {
        let (began, mut redirect, mut without_view) = (Instant::now(), None, 0);
        for tries in 0.. {
            let turn = || self.addresses[tries % self.addresses.len()].clone();
            let address = redirect.take().unwrap_or_else(turn);
            let trouble = match self.ask(&address, words) {
                Ok(reply) if !reply.starts_with(b"-") => return Ok((address, reply)),
                Ok(reply) => match said(&reply) {
                    text if text.starts_with("MOVED ") => {
                        redirect = text.split(' ').nth(2).map(str::to_owned);
                        text
                    }
                    text if text.starts_with("NOVIEW ")
                        && without_view + 1 < self.addresses.len() =>
                    {
                        without_view += 1;
                        continue;
                    }
                    text if is_passing(&text) => text,
                    text => return Err(text),
                },
                Err(error) => error,
            };
            without_view = 0;
            if began.elapsed() > patience {
                return Err(format!("the cluster does not answer: {trouble}"));
            }
            if tries > self.addresses.len() {
                sleep(PAUSE);
            }
        }
        unreachable!("patience ends first")
    }

    /// Sends a command that names slots behind these words, until each slot is covered once.
    pub(in crate::ctl::import) fn cover(
        &mut self,
        words: &[&[u8]],
    ) -> Result<Vec<Covered>, String> {
        let (mut left, mut parts) = (SlotSet::all(), Vec::new());
        while !left.is_empty() {
            let ends = ends_of(&left);
            let words: Vec<&[u8]> = words
                .iter()
                .copied()
                .chain(ends.iter().map(Vec::as_slice))
                .collect();
            let (address, reply) = self.ask_primary(&words, PATIENCE)?;
            let (slots, result) = covered(&reply)
                .filter(|(slots, _)| !slots.is_empty())
                .ok_or(NO_REPLY)?;
            left.remove_all(&slots);
            parts.push(Covered {
                slots,
                address,
                result: result.to_vec(),
            });
        }
        Ok(parts)
    }

    /// Changes rows of the catalog, each from a value to another, if they have these values. Gives the
    /// catalog as it is then.
    pub(in crate::ctl::import) fn put_rows(
        &mut self,
        rows: &[[Vec<u8>; 3]],
    ) -> Result<Catalog, String> {
        self.put_rows_within(rows, PATIENCE)
    }

    /// Changes one row, whatever its value is, without waiting for long. `change` gives its next value.
    pub(in crate::ctl::import) fn change_row(
        &mut self,
        name: &[u8],
        change: impl Fn(&Catalog) -> Vec<u8>,
    ) -> Result<Catalog, String> {
        let mut catalog = self.put_rows_within(&[], BRIEFLY)?;
        loop {
            let before = catalog
                .rows()
                .get(name)
                .map_or(Vec::new(), |row| row.to_vec());
            let after = change(&catalog);
            catalog = self.put_rows_within(&[[name.to_vec(), before, after.clone()]], BRIEFLY)?;
            if catalog.rows().get(name).is_some_and(|row| *row == after) {
                return Ok(catalog);
            }
        }
    }

    fn put_rows_within(
        &mut self,
        rows: &[[Vec<u8>; 3]],
        patience: Duration,
    ) -> Result<Catalog, String> {
        let words = kvorum_kv::putting(rows);
        let (_, reply) = self.ask_primary(&words.as_args().iter().collect::<Vec<_>>(), patience)?;
        let mut elements = Elements::new(&reply);
        elements.array().ok_or(NO_REPLY)?;
        elements.integer().ok_or(NO_REPLY)?;
        let catalog = elements.text().ok_or(NO_REPLY)?;
        Ok(Catalog::decode(catalog).unwrap_or_default())
    }

    /// Has views last for so long from now, as far as their shards answer.
    pub(in crate::ctl::import) fn keep(&mut self, views: &[View], life: Duration) {
        let seconds = life.as_secs().to_string();
        for view in views {
            let words = [
                &b"KVORUM.VIEW"[..],
                b"KEEP",
                view.name.as_bytes(),
                seconds.as_bytes(),
            ];
            drop(self.ask_primary(&words, BRIEFLY));
        }
    }

    /// Frees views, as far as their shards answer.
    pub(in crate::ctl::import) fn let_go(&mut self, views: &[View]) {
        for view in views {
            drop(self.ask_primary(&[b"KVORUM.VIEW", b"DROP", view.name.as_bytes()], BRIEFLY));
        }
    }

    /// Keeps views for as long as some work takes.
    pub(in crate::ctl::import) fn keeping<T>(
        &mut self,
        views: &[View],
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let (addresses, login) = (self.addresses.clone(), self.login.clone());
        let life = Duration::from_millis(MARK_LIFE_MS);
        scope(|threads| {
            let (_is_working, ended) = channel::<()>();
            // Without this thread the views end, and the work says so.
            let _ = Builder::new().spawn_scoped(threads, move || {
                let Ok(runtime) = crate::ctl::import::runtime() else {
                    return;
                };
                let mut nodes = Nodes::new(&runtime, addresses, &login);
                loop {
                    nodes.keep(views, life);
                    if ended.recv_timeout(life / 4) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                }
            });
            work(self)
        })
    }
}

/// The words that name slots.
pub(super) fn ends_of(slots: &SlotSet) -> Vec<Vec<u8>> {
    let ends = slots.runs().flat_map(<[u16; 2]>::from);
    ends.map(|slot| slot.to_string().into_bytes()).collect()
}

/// The slots that a reply covers, and its result.
pub(super) fn covered(reply: &[u8]) -> Option<(SlotSet, &[u8])> {
    let (mut elements, mut slots) = (Elements::new(reply), SlotSet::none());
    let has_seam = elements.array()? == 3;
    for _ in 0..elements.array()? {
        elements.array()?;
        let mut slot = || {
            u16::try_from(elements.integer()?)
                .ok()
                .filter(|slot| *slot < SLOT_COUNT)
        };
        slots.insert_run(slot()?, slot()?);
    }
    if has_seam {
        // Marks have their own proof, and a restore counts and empties a cluster that no client uses.
        elements.integer()?;
    }
    Some((slots, elements.rest()))
}
