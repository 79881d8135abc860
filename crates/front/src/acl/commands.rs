//! ACL and its subcommands. Those that change users compute the new rows of the catalog.

use kvorum_kv::catalog::USER_ROW;
use kvorum_kv::command::table;
use kvorum_kv::{AclCommand, named, printed, wrong_subcommand};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::Acl;
use super::denials::{self, Rows};
use crate::catalog::Change;
use crate::context::Context;
use crate::proof::proof;
use crate::request::Call;
use crate::users::user::User;
use crate::users::{DEFAULT, file};

const NO_INTEGER: &str = "ERR value is not an integer or out of range";
const NO_BITS: &str = "ERR ACL GENPASS argument must be the number of bits for the output password, a \
    positive number up to 4096";

fn is_reset(args: Args<'_>) -> bool {
    args.len() == 3 && args.get(2).eq_ignore_ascii_case(b"reset")
}

impl Acl {
    /// Answers the ACL subcommands that do not modify users. `others` has the ACL LOG of the other processes.
    pub(crate) fn answer_acl(
        &mut self,
        cx: &Context,
        call: &Call<'_>,
        command: AclCommand,
        others: Option<&Rows>,
        replies: &mut Replies<'_>,
    ) {
        let args = call.args;
        let number = |given: i64| args.iter().nth(2).map_or(Some(given), parse_integer);
        match command {
            AclCommand::Whoami => replies.bulk(&cx.clients[call.request_id.conn].profile.user),
            AclCommand::Getuser => match self.users.get(args.get(2)) {
                Some(user) => user.describe(replies),
                None => replies.null(),
            },
            AclCommand::Users => replies.bulk_array(self.users.all().into_iter().map(User::name)),
            AclCommand::List => replies.bulk_array(self.users.all().into_iter().map(User::line)),
            AclCommand::Dryrun => match self.dry_run(args) {
                Ok(None) => replies.ok(),
                Ok(Some(denial)) => replies.bulk(&denial),
                Err(text) => replies.error_bytes(&text),
            },
            AclCommand::Genpass | AclCommand::Log if args.len() > 3 => {
                wrong_subcommand(args).reply(replies);
            }
            AclCommand::Genpass => match number(256) {
                Some(bits @ 1..=4096) => {
                    replies.bulk(self.draw_password(cx, bits as usize).as_bytes());
                }
                Some(_) => replies.error(NO_BITS),
                None => replies.error(NO_INTEGER),
            },
            AclCommand::Log => {
                let mut rows = self.run_log(args);
                rows.extend(others.cloned().unwrap_or_default());
                match number(10) {
                    _ if is_reset(args) => replies.ok(),
                    Some(count) => {
                        let count = (count.max(0) as usize).min(cx.env.tuning.denials_max());
                        denials::write_reply(&rows, count, cx.env.wall, replies);
                    }
                    None => replies.error(NO_INTEGER),
                }
            }
            AclCommand::Deluser | AclCommand::Load | AclCommand::Save | AclCommand::Setuser => {
                unreachable!("{command:?} is not answered at once")
            }
        }
    }

    /// Runs ACL LOG on the entries of this process, and returns them.
    pub(crate) fn run_log(&mut self, args: Args<'_>) -> Rows {
        if is_reset(args) {
            self.denials.clear();
        }
        self.denials.rows()
    }

    /// Runs ACL DRYRUN: returns why the user may not send the request, or `None` if it may.
    fn dry_run(&self, args: Args<'_>) -> Result<Option<Vec<u8>>, Vec<u8>> {
        let missing =
            |what: &[u8], name| [b"ERR ", what, b" '", printed(name), b"' not found"].concat();
        let user = self.users.get(args.get(2));
        let user = user.ok_or_else(|| missing(b"User", args.get(2)))?;
        let request = args.skip(3);
        let spec = table::of_request(request).ok_or_else(|| missing(b"Command", request.get(0)))?;
        if !spec.takes(request.len()) {
            return Err(
                format!("ERR wrong number of arguments for '{}' command", spec.name).into(),
            );
        }
        let named = named(spec, request, 0).ok().flatten();
        let request = named.as_ref().map_or(request, ArgsBuf::as_args);
        let denial = user.permissions.check(spec, request).err();
        Ok(denial.map(|denial| denial.text(user.name(), true)))
    }

    /// Generates a password for ACL GENPASS from HMACs keyed with the process's random salt. The salt also
    /// keys the HMACs in login challenges. Those cannot reveal a password, since their inputs are shorter (8
    /// bytes).
    fn draw_password(&mut self, cx: &Context, bits: usize) -> String {
        let mut digits = String::new();
        while 4 * digits.len() < bits {
            self.passwords_drawn += 1;
            let drawn = [&b"password"[..], &self.passwords_drawn.to_le_bytes()].concat();
            digits += &hex::encode(proof(&cx.env.config.links.salt, &drawn));
        }
        digits.truncate(bits.div_ceil(4));
        digits
    }

    /// Computes how ACL SETUSER, DELUSER or LOAD changes the users. For LOAD, `args` has the file's contents.
    pub(crate) fn change_of_users(
        &self,
        cx: &Context,
        args: Args<'_>,
        may_be_done: bool,
    ) -> Change {
        let mut change = Change::default();
        let done = match &args.get(1).to_ascii_lowercase()[..] {
            b"setuser" => self.set_user(
                cx,
                args.get(2),
                args.iter().skip(3),
                may_be_done,
                &mut change,
            ),
            b"deluser" => self.delete_users(args.skip(2), &mut change),
            _ => self.load_users(cx, args.get(2), &mut change),
        };
        change.ended(done)
    }

    pub(crate) fn set_user<'a>(
        &self,
        cx: &Context,
        name: &[u8],
        rules: impl Iterator<Item = &'a [u8]>,
        may_be_done: bool,
        change: &mut Change,
    ) -> Result<Option<i64>, Vec<u8>> {
        if name.iter().any(|byte| matches!(byte, 0 | 9..=13 | b' ')) {
            return Err("ERR Usernames can't contain spaces or null characters".into());
        }
        let known = self.users.get(name).map(|user| &**user);
        let mut user = known.cloned().unwrap_or_else(|| User::new(name));
        let applied = user.apply_all(rules, may_be_done);
        user.made_ms = self.made_ms(cx, name);
        let before = self.users.row(name);
        let after = if known == Some(&user) {
            before.to_vec()
        } else {
            user.row()
        };
        change.put(USER_ROW, name, before, after);
        applied
            .map(|()| None)
            .map_err(|text| [b"ERR ", &text[..]].concat())
    }

    fn made_ms(&self, cx: &Context, name: &[u8]) -> u64 {
        self.users
            .get(name)
            .map_or(cx.env.wall.get(), |user| user.made_ms)
    }

    fn delete_users(&self, names: Args<'_>, change: &mut Change) -> Result<Option<i64>, Vec<u8>> {
        let names: std::collections::BTreeSet<&[u8]> = names.iter().collect();
        if names.contains(DEFAULT) {
            return Err("ERR The 'default' user cannot be removed".into());
        }
        for name in &names {
            change.put(USER_ROW, name, self.users.row(name), Vec::new());
        }
        let deleted = names.iter().filter(|name| self.users.get(name).is_some());
        Ok(Some(deleted.count() as i64))
    }

    /// Replaces all users with an ACL file's. If the file lacks `default`, that user stays as it is. Redis
    /// would instead reset it to need no password.
    fn load_users(
        &self,
        cx: &Context,
        text: &[u8],
        change: &mut Change,
    ) -> Result<Option<i64>, Vec<u8>> {
        let loaded = file::read(text).map_err(|why| format!("ERR no user was changed: {why}"))?;
        for name in self.users.all().into_iter().map(User::name) {
            if name != DEFAULT && !loaded.contains_key(name) {
                change.put(USER_ROW, name, self.users.row(name), Vec::new());
            }
        }
        for (name, mut user) in loaded {
            user.made_ms = self.made_ms(cx, &name);
            change.put(USER_ROW, &name, self.users.row(&name), user.row());
        }
        change.rests_on_all = true;
        Ok(None)
    }
}
