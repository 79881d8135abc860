//! Parses ACL rules such as `+@read -keys ~cache:* &news` into a selector, and prints a selector as rules.

use super::commands::{Commands, number_of};
use super::{READ, WRITE, is_of_tools};
use crate::command::{refused, table};
use crate::spec::{Categories, Spec};

/// The error for an invalid ACL rule, with Redis's text.
pub type WrongRule = &'static str;

const SYNTAX: WrongRule = "Syntax error";
const UNKNOWN: WrongRule = "Unknown command or category name in ACL";
const OF_SUBCOMMAND: WrongRule = "Allowing first-arg of a subcommand is not supported";
const BY_DATABASE: WrongRule = "kvorum cannot limit a user to some databases ('db=', 'resetdbs'). Remove \
    the rule, and limit the user by key patterns or with '-select'";
const BEHIND_ALL_KEYS: WrongRule = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not \
    valid and does not have any effect. Try 'resetkeys' to start with an empty list of patterns";
const BEHIND_ALL_CHANNELS: WrongRule = "Adding a pattern after the * pattern (or the 'allchannels' flag) is \
    not valid and does not have any effect. Try 'resetchannels' to start with an empty list of channels";

/// The subcommands of SENTINEL in Redis and Valkey. They are not in the command table, but rules name them.
const SENTINEL_SUBCOMMANDS: &str = "ckquorum config debug failover flushconfig get-master-addr-by-name \
    get-primary-addr-by-name help info-cache is-master-down-by-addr is-primary-down-by-addr master masters \
    monitor myid pending-scripts primaries primary remove replicas reset sentinels set \
    simulate-failure slaves";

/// An ACL selector: allowed commands, and the keys and channels that they may name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selector {
    pub(super) commands: Commands,
    /// Commands that are allowed with this first argument only.
    pub(super) first_arguments: Vec<(u16, Vec<u8>)>,
    /// The rules that produced `commands`, from the last `+@all` or `-@all` on.
    pub(super) command_rules: Vec<Vec<u8>>,
    /// Key patterns, each with the access that it grants; `None` for all keys.
    pub(super) keys: Option<Vec<(u8, Vec<u8>)>>,
    pub(super) channels: Option<Vec<Vec<u8>>>,
}

impl Default for Selector {
    fn default() -> Self {
        Self {
            commands: Commands::NONE,
            first_arguments: Vec::new(),
            command_rules: vec![b"-@all".to_vec()],
            keys: Some(Vec::new()),
            channels: Some(Vec::new()),
        }
    }
}

impl Selector {
    /// Applies one rule.
    ///
    /// # Errors
    /// If the rule is invalid; then nothing has changed.
    pub fn apply(&mut self, rule: &[u8]) -> Result<(), WrongRule> {
        let lower = rule.to_ascii_lowercase();
        match &lower[..] {
            b"allkeys" | b"~*" => self.keys = None,
            b"resetkeys" => self.keys = Some(Vec::new()),
            b"allchannels" | b"&*" => self.channels = None,
            b"resetchannels" => self.channels = Some(Vec::new()),
            // Valkey 9.1 writes a database rule for every user. Accept only the one that allows all
            // databases.
            b"alldbs" => {}
            b"resetdbs" | [b'd', b'b', b'=', ..] => return Err(BY_DATABASE),
            b"allcommands" | b"+@all" => self.begin_commands(Commands::ALL, b"+@all"),
            b"nocommands" | b"-@all" => self.begin_commands(Commands::NONE, b"-@all"),
            [b'~' | b'%', ..] => self.add_keys(rule)?,
            [b'&', ..] => {
                let channels = self.channels.as_mut().ok_or(BEHIND_ALL_CHANNELS)?;
                let pattern = check_no_space(&rule[1..])?;
                if !channels.contains(&pattern) {
                    channels.push(pattern);
                }
            }
            [sign @ (b'+' | b'-'), name @ ..] => {
                self.change_commands(name, *sign == b'+')?;
                // A rule replaces the earlier ones of its name, and those of its subcommands.
                let is_replaced = |earlier: &Vec<u8>| {
                    matches!(earlier[1..].strip_prefix(name), Some([] | [b'|', ..]))
                };
                self.command_rules.retain(|earlier| !is_replaced(earlier));
                self.command_rules.push(lower.clone());
            }
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    fn begin_commands(&mut self, commands: Commands, rule: &[u8]) {
        (self.commands, self.command_rules) = (commands, vec![rule.to_vec()]);
        self.first_arguments.clear();
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), WrongRule> {
        let keys = self.keys.as_mut().ok_or(BEHIND_ALL_KEYS)?;
        let mut parts = rule.splitn(2, |byte| *byte == b'~');
        let access = match &parts.next().unwrap_or_default().to_ascii_lowercase()[..] {
            b"" | b"%rw" | b"%wr" => READ | WRITE,
            b"%r" => READ,
            b"%w" => WRITE,
            _ => return Err(SYNTAX),
        };
        let pattern = check_no_space(parts.next().unwrap_or_default())?;
        match keys.iter_mut().find(|(_, known)| *known == pattern) {
            Some((known, _)) => *known |= access,
            None => keys.push((access, pattern)),
        }
        Ok(())
    }

    fn change_commands(&mut self, name: &[u8], allows: bool) -> Result<(), WrongRule> {
        let had_all = self.commands == Commands::ALL;
        let mut categories = Categories::NAMES.iter();
        if let Some((category, _)) = categories.find(|(_, known)| known.as_bytes() == name) {
            let meant =
                table::with_subcommands().filter(|spec| spec.all_categories().has(*category));
            for spec in meant.filter(|spec| !is_of_tools(spec)) {
                self.set(spec, allows);
            }
        } else if let Some(spec) = table::by_full_name(name) {
            self.set(spec, allows);
        } else if refused::reason(name).is_some()
            || SENTINEL_SUBCOMMANDS
                .split(' ')
                .any(|known| names_sentinel(name, known.as_bytes()))
        {
            // Accept Redis commands that kvorum lacks. Rules on SENTINEL take effect in `sentinel_verdict`.
            return Ok(());
        } else {
            return self.allow_first_argument(name, allows);
        }
        // A `-` rule after `+@all` also forbids internal commands such as KVORUM.SLOTS, since they could be
        // used to bypass that rule.
        if had_all && !allows {
            for spec in table::all().filter(|spec| is_of_tools(spec)) {
                self.set(spec, false);
            }
        }
        Ok(())
    }

    /// Applies a rule such as `+select|0`, which allows a command with one first argument only.
    fn allow_first_argument(&mut self, name: &[u8], allows: bool) -> Result<(), WrongRule> {
        let bar = name.iter().rposition(|byte| *byte == b'|');
        let (command, arg) = name.split_at(bar.filter(|_| allows).ok_or(UNKNOWN)?);
        let spec = match table::by_full_name(command) {
            None if refused::reason(command).is_some() => return Ok(()),
            spec => spec.ok_or(UNKNOWN)?,
        };
        match (spec.name.contains('|'), &arg[1..]) {
            (true, _) => Err(OF_SUBCOMMAND),
            (_, []) => Err(SYNTAX),
            _ if !spec.subcommands.is_empty() => Err(UNKNOWN),
            (_, arg) => {
                let allowed = (number_of(spec), check_no_space(arg)?);
                self.first_arguments.retain(|known| *known != allowed);
                self.first_arguments.push(allowed);
                Ok(())
            }
        }
    }

    /// Allows or forbids a command with all its subcommands.
    fn set(&mut self, spec: &Spec, allows: bool) {
        for number in std::iter::once(spec).chain(spec.subcommands).map(number_of) {
            self.commands.set(number, allows);
            self.first_arguments.retain(|(known, _)| *known != number);
        }
    }

    /// Returns true if the last rule about this subcommand of SENTINEL allows it; `None` without such a rule.
    pub(super) fn sentinel_verdict(&self, subcommand: &[u8]) -> Option<bool> {
        let rule = self
            .command_rules
            .iter()
            .rfind(|rule| names_sentinel(&rule[1..], subcommand))?;
        Some(rule.starts_with(b"+"))
    }

    #[must_use]
    pub fn command_rules(&self) -> Vec<Vec<u8>> {
        self.command_rules.clone()
    }

    #[must_use]
    pub fn key_rules(&self) -> Vec<Vec<u8>> {
        let rule = |(access, pattern): &(u8, Vec<u8>)| match *access {
            READ => [b"%R~", &pattern[..]].concat(),
            WRITE => [b"%W~", &pattern[..]].concat(),
            _ => [b"~", &pattern[..]].concat(),
        };
        let all = || vec![b"~*".to_vec()];
        (self.keys.as_ref()).map_or_else(all, |keys| keys.iter().map(rule).collect())
    }

    #[must_use]
    pub fn channel_rules(&self) -> Vec<Vec<u8>> {
        let rule = |pattern: &Vec<u8>| [b"&", &pattern[..]].concat();
        let all = || vec![b"&*".to_vec()];
        (self.channels.as_ref()).map_or_else(all, |channels| channels.iter().map(rule).collect())
    }

    /// Returns the rules that rebuild this selector.
    #[must_use]
    pub fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules = self.key_rules();
        // `~*` replaces all other patterns, and none may follow it.
        if rules.iter().any(|rule| rule == b"~*") {
            rules = vec![b"~*".to_vec()];
        }
        rules.extend(self.channels.as_ref().map(|_| b"resetchannels".to_vec()));
        rules.extend(self.channel_rules());
        rules.extend(self.command_rules());
        rules
    }
}

/// Returns true if the name in a rule is SENTINEL, or this subcommand of it.
fn names_sentinel(name: &[u8], subcommand: &[u8]) -> bool {
    name == b"sentinel"
        || name
            .strip_prefix(b"sentinel|")
            .is_some_and(|named| named.eq_ignore_ascii_case(subcommand))
}

/// Refuses a pattern with whitespace or NUL, since rules are separated by spaces.
fn check_no_space(text: &[u8]) -> Result<Vec<u8>, WrongRule> {
    match text.iter().any(|byte| matches!(byte, 0 | 9..=13 | b' ')) {
        true => Err(SYNTAX),
        false => Ok(text.to_vec()),
    }
}
