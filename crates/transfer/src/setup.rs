//! Copies what an application needs besides its keys: its users, and the settings that change behaviour.
//!
//! The cluster may serve other applications. So a missing user is added, but nothing else is changed unless
//! the cluster was empty. For the rest, the report has the commands that the operator can run.
//!
//! This comes last in an import, since an eviction policy must not act on keys that are not compared yet.

use kvorum_client::{printable, reply_text};
use kvorum_kv::permissions::Selector;

use crate::error::Result;
use crate::report::{Report, name_of};
use crate::source::Source;
use crate::streams::{Argv, args_from, texts};
use crate::target::Target;

// The report's messages, each printed after a count.
const USERS: &str = "users cannot be copied";
const SETTINGS_LACKED: &str = "settings cannot be copied";

const POLICY: &str = "maxmemory-policy";
const EVENTS: &str = "notify-keyspace-events";
/// The settings that are copied, each with the default that Redis and kvorum share.
const SETTINGS: [(&str, &str); 3] = [(POLICY, "noeviction"), (EVENTS, ""), ("timeout", "0")];
/// The letters of [`EVENTS`] that kvorum takes.
const EVENT_LETTERS: &[u8] = b"Ag$lshzxetdKE";

const DEFAULT: &[u8] = b"default";
/// The rules of a user that may do everything, apart from its passwords.
const ALL_RIGHTS: [&[u8]; 4] = [b"on", b"~*", b"&*", b"+@all"];
/// Rules without an effect on a new user, which only some servers list.
const IDLE_RULES: [&[u8]; 4] = [
    b"sanitize-payload",
    b"skip-sanitize-payload",
    b"alldbs",
    b"resetchannels",
];

#[derive(PartialEq, Eq, Debug)]
struct User {
    name: Vec<u8>,
    /// `nopass`, or each password's hash behind a `#`.
    passwords: Argv,
    /// The other words of its line in ACL LIST.
    rules: Argv,
}

impl User {
    /// Parses a reply to ACL LIST.
    fn all_in(reply: &[u8]) -> Vec<Self> {
        let of_line = |line: &Vec<u8>| {
            let mut words = line.split(|byte| *byte == b' ').skip(1);
            let name = words.next()?.to_vec();
            let words = words.filter(|word| !word.is_empty() && !IDLE_RULES.contains(word));
            let (passwords, rules) =
                (words.map(<[u8]>::to_vec)).partition(|word| word == b"nopass" || word[0] == b'#');
            Some(Self {
                name,
                passwords,
                rules,
            })
        };
        texts(reply).iter().filter_map(of_line).collect()
    }

    fn has_no_password(&self) -> bool {
        self.passwords == [b"nopass"]
    }

    /// Returns the first rule that kvorum refuses, with the reason.
    fn refusal(&self) -> Option<String> {
        let (mut selector, mut is_nested) = (Selector::default(), false);
        for word in self
            .rules
            .iter()
            .filter(|word| !matches!(&word[..], b"on" | b"off"))
        {
            let mut rule = &word[..];
            if let Some(first) = rule.strip_prefix(b"(") {
                (selector, is_nested, rule) = (Selector::default(), true, first);
            }
            rule = rule
                .strip_suffix(b")")
                .filter(|_| is_nested)
                .unwrap_or(rule);
            if let Err(why) = selector.apply(rule) {
                return Some(format!(
                    "{}: the rule {}: {why}",
                    name_of(&self.name),
                    name_of(rule)
                ));
            }
        }
        None
    }

    /// Returns the command that gives this user its rules, and these passwords besides its own.
    fn command(&self, more: &[Vec<u8>]) -> Argv {
        let head = args_from(&[b"ACL", b"SETUSER", &self.name, b"reset"]);
        let more = more
            .iter()
            .filter(|hash| hash[0] == b'#' && !self.passwords.contains(hash));
        [
            head,
            more.cloned().collect(),
            self.passwords.clone(),
            self.rules.clone(),
        ]
        .concat()
    }
}

/// The users and settings of a source that kvorum can take, unless they are as in a new server.
#[derive(Default)]
pub(crate) struct Setup {
    users: Vec<User>,
    /// Each setting's name, default and value.
    settings: Vec<(&'static str, &'static str, Vec<u8>)>,
}

impl Setup {
    /// Reads a server's users and settings, and reports those that kvorum would refuse.
    pub(crate) async fn read(source: &mut Source, report: &mut Report) -> Result<Self> {
        let mut setup = Self::default();
        // Hosted services refuse these commands to everybody, so that alone fails no import.
        let listed = source.reply_to(&[b"ACL", b"LIST"]).await?;
        if listed.starts_with(b"-") {
            report
                .to_do
                .push("# copy the users: the source refuses ACL LIST".into());
        }
        // Before Redis 6.2 there are no rules for channels, and every user has all.
        let has = |word: &str| String::from_utf8_lossy(&listed).contains(word);
        let knows_channels = has(" &") || has(" resetchannels");
        for mut user in User::all_in(&listed) {
            if !knows_channels {
                let at = user
                    .rules
                    .iter()
                    .position(|rule| matches!(rule[0], b'+' | b'-'));
                user.rules
                    .insert(at.unwrap_or(user.rules.len()), b"&*".to_vec());
            }
            match user.refusal() {
                Some(why) => report.leave_out(USERS, why),
                None if user.name == DEFAULT
                    && user.has_no_password()
                    && user.rules == ALL_RIGHTS => {}
                None => setup.users.push(user),
            }
        }
        for (name, default) in SETTINGS {
            let reply = source
                .reply_to(&[b"CONFIG", b"GET", name.as_bytes()])
                .await?;
            match texts(&reply).get(1) {
                None => report
                    .to_do
                    .push(format!("# copy {name}: the source does not tell it")),
                Some(value) if value == default.as_bytes() => {}
                Some(value) if is_known(name, value) => {
                    setup.settings.push((name, default, value.clone()));
                }
                Some(value) => {
                    report.leave_out(SETTINGS_LACKED, format!("{name} {}", name_of(value)));
                }
            }
        }
        Ok(setup)
    }

    /// Changes the cluster as far as that is safe. `was_empty` says that it had no key before the import.
    pub(crate) async fn copy(
        &self,
        target: &mut Target,
        was_empty: bool,
        report: &mut Report,
    ) -> Result<()> {
        for (name, default, value) in &self.settings {
            let reply = target
                .read(b"", &[b"CONFIG", b"GET", name.as_bytes()])
                .await?;
            let own = texts(&reply).into_iter().nth(1);
            if own.as_ref() != Some(value) {
                let is_safe = was_empty && own.is_some_and(|own| own == default.as_bytes());
                let command = args_from(&[b"CONFIG", b"SET", name.as_bytes(), value]);
                report.settings +=
                    u64::from(run_or_advise(target, &command, is_safe, report).await?);
            }
        }
        let there = User::all_in(&target.read(b"", &[b"ACL", b"LIST"]).await?);
        let find = |name: &[u8]| there.iter().find(|own| own.name == name);
        let is_open = find(DEFAULT).is_some_and(User::has_no_password);
        for user in &self.users {
            let own = find(&user.name);
            // Pasted, the command would lock the operator out, or replace a password that is in use.
            if user.name == DEFAULT && (there.is_empty() || user.rules.contains(&b"off".to_vec())) {
                let advice = "# copy the user default by hand: routers and tools log in with it";
                report.to_do.push(advice.into());
                continue;
            }
            let is_safe = match own {
                // If the cluster does not list its users, this one may exist. And a user without a password
                // would let anybody into a cluster that has one.
                None => !there.is_empty() && (is_open || !user.has_no_password()),
                Some(own)
                    if own.rules == user.rules
                        && user
                            .passwords
                            .iter()
                            .all(|hash| own.passwords.contains(hash)) =>
                {
                    continue;
                }
                // Routers and tools log in as `default`. So it may gain a password, but not its first one,
                // and must keep its rights.
                Some(own) => {
                    was_empty
                        && user.name == DEFAULT
                        && own.rules == user.rules
                        && !is_open
                        && !user.has_no_password()
                }
            };
            let mut command = user.command(own.map_or(&[], |own| &own.passwords));
            if there.is_empty() {
                // Without `reset`, a user that does exist keeps its passwords.
                command.remove(3);
            }
            report.users += u64::from(run_or_advise(target, &command, is_safe, report).await?);
        }
        Ok(())
    }
}

fn is_known(setting: &str, value: &[u8]) -> bool {
    match setting {
        POLICY => [&b"-lru"[..], b"-lfu", b"-random", b"-ttl"]
            .iter()
            .any(|order| value.ends_with(order)),
        EVENTS => value.iter().all(|letter| EVENT_LETTERS.contains(letter)),
        _ => true,
    }
}

/// Runs a command if it `is_safe`, and returns true if that succeeds. Otherwise leaves it to the operator.
async fn run_or_advise(
    target: &mut Target,
    command: &[Vec<u8>],
    is_safe: bool,
    report: &mut Report,
) -> Result<bool> {
    if is_safe {
        let reply = target
            .read(b"", &Vec::from_iter(command.iter().map(Vec::as_slice)))
            .await?;
        if !reply.starts_with(b"-") {
            return Ok(true);
        }
        report.to_do.push(format!(
            "# the cluster refused this: {}",
            printable(reply_text(&reply))
        ));
    }
    report
        .to_do
        .push(Vec::from_iter(command.iter().map(|arg| quoted(arg))).join(" "));
    Ok(false)
}

/// Formats an argument for the prompt of `redis-cli`.
fn quoted(arg: &[u8]) -> String {
    match arg.escape_ascii().to_string() {
        text if text.len() == arg.len() => text,
        text => format!("\"{text}\""),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_resp::request::put_args;

    use super::*;

    fn user(rules: &str) -> User {
        let mut reply = Vec::new();
        put_args(&mut reply, &[format!("user app {rules}").as_bytes()]);
        User::all_in(&reply).remove(0)
    }

    #[test]
    fn rules_are_checked_in_each_selector() {
        assert_eq!(
            user("on #ab ~* -@all +get (~a* -@all +set) (%R~b -@all)").refusal(),
            None
        );
        assert_eq!(user("off ~f(x) -@all").refusal(), None);
        for (rules, wrong) in [
            ("on nopass db=1 +@all", "db=1"),
            ("on role=reader", "role=reader"),
            ("on -@all (~a -@all +unheard)", "+unheard"),
        ] {
            let why = user(rules).refusal().expect(rules);
            assert!(
                why.starts_with(&format!("app: the rule {wrong}: ")),
                "{why}"
            );
        }
    }

    #[test]
    fn a_command_keeps_the_passwords_that_are_in_use() {
        let new = user("on sanitize-payload #1 ~a\"b resetchannels alldbs +@all");
        let line = |old| {
            Vec::from_iter(
                new.command(&user(old).passwords)
                    .iter()
                    .map(|arg| quoted(arg)),
            )
            .join(" ")
        };
        assert_eq!(
            line("on #1 #2"),
            r#"ACL SETUSER app reset #2 #1 on "~a\"b" +@all"#
        );
        assert_eq!(
            line("on nopass"),
            r#"ACL SETUSER app reset #1 on "~a\"b" +@all"#
        );
    }
}
