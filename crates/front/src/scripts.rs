//! The cache of the scripts that clients have sent, by the SHA-1 hash that EVALSHA uses.
//!
//! Shards know nothing of hashes. So the front end keeps the texts, and rewrites each EVALSHA as the
//! equivalent EVAL; links and logs then carry each text only [once](kvorum_base::texts). The front end may
//! forget a text at any time: the client gets `NOSCRIPT`, and sends it again.
//!
//! For a one-Redis client the front end first asks all nodes for a text that it lacks
//! (`fanout/broadcast.rs`).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_kv::command::table;
use kvorum_kv::limits::SCRIPT_TEXT_BYTES_MAX;
use kvorum_kv::spec::{Group, Script};
use kvorum_kv::{
    Keys, ScriptCommand, Spec, check_script, digest, without_permissions, wrong_subcommand,
};
use kvorum_resp::{Args, ArgsBuf, Replies};

/// The most bytes of cached scripts. The least recently used script is evicted first.
const BYTES_MAX: usize = 16 << 20;

/// Scripts by the hash of their text, in hexadecimal digits.
#[derive(Default, Debug)]
pub(crate) struct Scripts {
    known: BTreeMap<Vec<u8>, (Arc<[u8]>, u64)>,
    /// The hashes, ordered by last use, for LRU eviction.
    by_use: BTreeMap<u64, Vec<u8>>,
    bytes: usize,
    uses: u64,
    /// How often the cache was emptied.
    pub(crate) flushes: u64,
    /// True if any script since then has [named a flush](flush_in). Otherwise no call needs that check.
    pub(crate) has_flushing: bool,
    /// On a front thread: the scripts that the event loop has yet to get.
    news: Option<Vec<Arc<[u8]>>>,
}

/// Returns FLUSHALL or FLUSHDB if a script's text has that word.
pub(crate) fn flush_in(text: &[u8]) -> Option<&[u8]> {
    let mut words = text.split(|byte| !byte.is_ascii_alphabetic());
    words.find(|word| {
        word.eq_ignore_ascii_case(b"flushall") || word.eq_ignore_ascii_case(b"flushdb")
    })
}

impl Scripts {
    /// Caches a script, and returns the hash of its text.
    pub(crate) fn learn(&mut self, text: &[u8]) -> String {
        let hash = digest(text);
        if self.find(hash.as_bytes()).is_some() {
            return hash;
        }
        self.bytes += text.len();
        self.has_flushing |= flush_in(text).is_some();
        while self.bytes > BYTES_MAX
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            let forgotten = self.known.remove(&oldest);
            self.bytes -= forgotten.map_or(0, |(text, _)| text.len());
        }
        self.uses += 1;
        let key = hash.clone().into_bytes();
        self.by_use.insert(self.uses, key.clone());
        let text = Arc::from(text);
        self.news
            .iter_mut()
            .for_each(|news| news.push(Arc::clone(&text)));
        self.known.insert(key, (text, self.uses));
        hash
    }

    pub(crate) fn keep_news(&mut self) {
        self.news = Some(Vec::new());
    }

    pub(crate) fn take_news(&mut self) -> Vec<Arc<[u8]>> {
        self.news.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Caches a script that the event loop has already.
    pub(crate) fn learn_quietly(&mut self, text: &[u8]) {
        let news = self.news.take();
        self.learn(text);
        self.news = news;
    }

    /// Returns the script with this hex hash, in upper or lower case, and marks the script as recently used.
    pub(crate) fn find(&mut self, hash: &[u8]) -> Option<Arc<[u8]>> {
        let (text, used) = self.known.get_mut(&*lower_case(hash))?;
        if *used < self.uses {
            let key = self.by_use.remove(used)?;
            self.uses += 1;
            *used = self.uses;
            self.by_use.insert(self.uses, key);
        }
        Some(Arc::clone(text))
    }

    pub(crate) fn text_of(&self, hash: &[u8]) -> Option<&[u8]> {
        self.known.get(&*lower_case(hash)).map(|(text, _)| &**text)
    }

    pub(crate) fn has(&self, hash: &[u8]) -> bool {
        self.text_of(hash).is_some()
    }

    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn forget(&mut self) {
        *self = Self {
            flushes: self.flushes + 1,
            news: self.news.take(),
            ..Self::default()
        };
    }

    /// Rewrites an EVALSHA as an EVAL if its script is cached. For an EVAL, only caches the script.
    pub(crate) fn spelled_out(
        &mut self,
        spec: &Spec,
        args: Args<'_>,
    ) -> Option<(&'static Spec, ArgsBuf)> {
        if let Keys::Wrapped { at } = spec.keys {
            // Ignore a KVORUM.ONCE that wraps nothing or another KVORUM.ONCE: a later check refuses it.
            let wrapped = (args.len() > at).then(|| args.skip(at))?;
            let inner = table::of_request(wrapped).filter(|spec| spec.group == Group::Scripting);
            let (_, request) = self.spelled_out(inner?, wrapped)?;
            let argv = args.iter().take(at).chain(request.as_args().iter());
            return Some((table::lookup(args.get(0))?, argv.collect()));
        }
        if spec.group != Group::Scripting || !spec.takes(args.len()) {
            return None;
        }
        let name: &[u8] = match spec.script? {
            Script::Text => {
                // Do not cache a script over the size limit: a later check refuses it.
                let text = without_permissions(args.get(1));
                if text.len() <= SCRIPT_TEXT_BYTES_MAX {
                    self.learn(text);
                }
                return None;
            }
            Script::Digest if spec.is_write() => b"EVAL",
            Script::Digest => b"EVAL_RO",
            Script::Function => return None,
        };
        let text = self.find(args.get(1))?;
        let bytes = name.len() + text.len() + args.skip(2).payload_bytes();
        let mut argv = ArgsBuf::with_capacity(args.len(), bytes);
        for arg in [name, &text].into_iter().chain(args.skip(2).iter()) {
            argv.push(arg);
        }
        Some((table::lookup(name)?, argv))
    }

    /// Answers a SCRIPT subcommand.
    pub(crate) fn answer(
        &mut self,
        command: ScriptCommand,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) {
        match command {
            ScriptCommand::Exists => {
                replies.array(args.len() - 2);
                for hash in args.iter().skip(2) {
                    replies.integer(i64::from(self.find(hash).is_some()));
                }
            }
            ScriptCommand::Load => match check_script(args.get(2)) {
                Ok(()) => replies.bulk(self.learn(args.get(2)).as_bytes()),
                Err(text) => replies.error(&text),
            },
            ScriptCommand::Kill => replies.error("NOTBUSY No scripts in execution right now."),
            ScriptCommand::Flush => replies.ok_or_error(check_flush(args).map(|()| self.forget())),
        }
    }
}

fn lower_case(hash: &[u8]) -> Cow<'_, [u8]> {
    // Use `fold`, not `any`: without an early exit the loop is vectorized.
    match (hash.iter()).fold(false, |has, byte| has | byte.is_ascii_uppercase()) {
        true => hash.to_ascii_lowercase().into(),
        false => hash.into(),
    }
}

pub(crate) fn check_flush(args: Args<'_>) -> Result<(), Vec<u8>> {
    match args.keyword(2).as_deref() {
        _ if args.len() > 3 => Err(wrong_subcommand(args).into()),
        None | Some(b"sync" | b"async") => Ok(()),
        Some(_) => Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args_from(text: &str) -> ArgsBuf {
        text.split(' ').collect()
    }

    fn spelled_out(scripts: &mut Scripts, text: &str) -> Option<ArgsBuf> {
        let request = args_from(text);
        let spec = kvorum_kv::find(request.as_args()).expect("a command");
        scripts
            .spelled_out(spec, request.as_args())
            .map(|(_, request)| request)
    }

    #[test]
    fn a_hash_stands_for_what_was_sent_before() {
        let mut scripts = Scripts::default();
        // echo -n return | sha1sum
        let hash = "63143b6f8007b98c53ca2149822777b3566f9241";
        assert_eq!(
            spelled_out(&mut scripts, &format!("EVALSHA {hash} 1 k a")),
            None
        );
        assert_eq!(spelled_out(&mut scripts, "EVAL return 0"), None);
        let expected = args_from("EVAL return 1 k a");
        for hash in [hash.to_owned(), hash.to_uppercase()] {
            let request = spelled_out(&mut scripts, &format!("EVALSHA {hash} 1 k a"));
            assert_eq!(request.as_ref(), Some(&expected));
        }
        let request = spelled_out(&mut scripts, &format!("EVALSHA_RO {hash} 0"));
        assert_eq!(request, Some(args_from("EVAL_RO return 0")));
        let request = spelled_out(&mut scripts, &format!("KVORUM.ONCE x 1 EVALSHA {hash} 1 k"));
        assert_eq!(request, Some(args_from("KVORUM.ONCE x 1 EVAL return 1 k")));
        // KVORUM.ONCE may wrap no command, or be nested very deeply.
        let nested = "KVORUM.ONCE x 1 ".repeat(100_000);
        for text in ["KVORUM.ONCE x 1", nested.trim_end()] {
            let request = args_from(text);
            let spec = table::lookup(b"kvorum.once").expect("a command");
            assert!(scripts.spelled_out(spec, request.as_args()).is_none());
        }
        scripts.forget();
        assert_eq!(
            spelled_out(&mut scripts, &format!("EVALSHA {hash} 0")),
            None
        );
    }

    #[test]
    fn what_was_not_used_for_longest_is_forgotten() {
        let mut scripts = Scripts::default();
        let text = |number: u8| vec![number; BYTES_MAX / 4];
        let hashes: Vec<String> = (0..4).map(|number| scripts.learn(&text(number))).collect();
        assert!(scripts.find(hashes[0].as_bytes()).is_some());
        scripts.learn(&text(4));
        let known = hashes
            .iter()
            .map(|hash| scripts.find(hash.as_bytes()).is_some());
        assert_eq!(known.collect::<Vec<_>>(), [true, false, true, true]);
        assert!(scripts.bytes <= BYTES_MAX && scripts.by_use.len() == 4);
    }
}
