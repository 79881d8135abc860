//! What tools ask a server about itself, where the answer does not depend on the server: there is one user,
//! and no module.

use kvorum_resp::{Args, Replies};

use crate::command::introspect::help;
use crate::command::refusal::{printed, wrong_subcommand};
use crate::command::spec::{Categories, Flags, Group, NodeCommand, Spec};
use crate::command::table;

const LOADING_STALE: Flags = Flags::LOADING.with(Flags::STALE);
const ANYTIME: Flags = Flags::NOSCRIPT.with(LOADING_STALE);

/// The commands.
pub(super) const SPECS: &[Spec] = &[
    Spec::container("acl", ACL).docs(Group::Server, "6.0.0", "Commands about users."),
    Spec::container("module", MODULE).docs(Group::Server, "4.0.0", "Commands about modules."),
    Spec::node("lastsave", 1, NodeCommand::Lastsave)
        .flags(LOADING_STALE.with(Flags::FAST))
        .categories(Categories::ADMIN.with(Categories::DANGEROUS))
        .tips(&["nondeterministic_output"])
        .docs(
            Group::Server,
            "1.0.0",
            "Tells when the node last wrote a snapshot.",
        ),
    Spec::node("monitor", 1, NodeCommand::Monitor)
        .flags(ANYTIME.with(Flags::ADMIN))
        .docs(
            Group::Server,
            "1.0.0",
            "Shows all requests of all clients as they come.",
        ),
    Spec::pure("asking", 1, asking)
        .flags(Flags::FAST)
        .categories(Categories::CONNECTION)
        .docs(
            Group::Cluster,
            "3.0.0",
            "Does nothing: a slot that moves is never asked for at two nodes.",
        ),
];

const ACL: &[Spec] = &[
    Spec::pure("acl|cat", -2, categories).flags(ANYTIME).docs(
        Group::Server,
        "6.0.0",
        "Lists the categories of commands, or the commands of one.",
    ),
    acl("acl|getuser", 3, get_user).docs(Group::Server, "6.0.0", "Tells what a user may do."),
    Spec::pure("acl|help", 2, help).flags(LOADING_STALE).docs(
        Group::Server,
        "6.0.0",
        "Lists the subcommands.",
    ),
    acl("acl|list", 2, list_users).docs(Group::Server, "6.0.0", "Tells what all users may do."),
    acl("acl|users", 2, users).docs(Group::Server, "6.0.0", "Lists the users: there is one."),
    Spec::pure("acl|whoami", 2, who_am_i).flags(ANYTIME).docs(
        Group::Server,
        "6.0.0",
        "Tells the connection's user.",
    ),
];

const fn acl(name: &'static str, arity: i32, run: crate::command::spec::Pure) -> Spec {
    Spec::pure(name, arity, run).flags(ANYTIME.with(Flags::ADMIN))
}

const MODULE: &[Spec] = &[
    Spec::pure("module|help", 2, help)
        .flags(LOADING_STALE)
        .docs(Group::Server, "5.0.0", "Lists the subcommands."),
    Spec::pure("module|list", 2, nothing)
        .flags(Flags::ADMIN.with(Flags::NOSCRIPT))
        .tips(&["nondeterministic_output_order"])
        .docs(Group::Server, "4.0.0", "Lists the modules: there is none."),
];

fn asking(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.ok();
}

fn nothing(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.array(0);
}

fn who_am_i(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.bulk(b"default");
}

fn users(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.array(1);
    replies.bulk(b"default");
}

/// Whether it has a password is the node's secret.
fn list_users(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.array(1);
    replies.bulk(b"user default on sanitize-payload ~* &* +@all");
}

fn get_user(args: Args<'_>, replies: &mut Replies<'_>) {
    if args.get(2) != b"default" {
        return replies.null();
    }
    replies.map(6);
    replies.bulk(b"flags");
    replies.set(2);
    replies.simple("on");
    replies.simple("sanitize-payload");
    replies.bulk(b"passwords");
    replies.array(0);
    for (title, value) in [("commands", "+@all"), ("keys", "~*"), ("channels", "&*")] {
        replies.bulk(title.as_bytes());
        replies.bulk(value.as_bytes());
    }
    replies.bulk(b"selectors");
    replies.array(0);
}

/// ACL CAT: the categories, or the commands of one, subcommands as `container|name`.
fn categories(args: Args<'_>, replies: &mut Replies<'_>) {
    let names = || Categories::NAMES.iter().map(|(_, name)| &name[1..]);
    match args.len() {
        2 => {
            replies.array(names().count());
            for name in names() {
                replies.bulk(name.as_bytes());
            }
        }
        3 => {
            let asked = args.get(2);
            let is_asked = |name: &str| name.as_bytes().eq_ignore_ascii_case(asked);
            if !names().any(is_asked) {
                let text = [b"ERR Unknown category '", printed(asked), b"'"].concat();
                return replies.error_bytes(&text);
            }
            let every = table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
            let wanted = every.filter(|spec| {
                let mut own = spec.all_categories().names();
                spec.subcommands.is_empty() && own.any(|name| is_asked(&name[1..]))
            });
            let wanted: Vec<&str> = wanted.map(|spec| spec.name).collect();
            replies.array(wanted.len());
            for name in wanted {
                replies.bulk(name.as_bytes());
            }
        }
        _ => wrong_subcommand(args).reply(replies),
    }
}
