//! The commands about connections and the server. This file has ACL, MODULE and MONITOR.

pub(super) mod connection;
pub(super) mod introspect;
pub(super) mod pubsub;
mod syntax;

use kvorum_resp::{Args, Replies};

use crate::command::server::introspect::help;
use crate::command::table;
use crate::refusal::{printed, wrong_subcommand};
use crate::spec::{AclCommand, Categories, Flags, Group, NodeCommand, ON_ALL_NODES, Spec};

const LOADING_STALE: Flags = Flags::LOADING.with(Flags::STALE);
const ANYTIME: Flags = Flags::NOSCRIPT.with(LOADING_STALE);

pub(super) const SPECS: &[Spec] = &[
    Spec::container("acl", ACL)
        .docs(Group::Server, "6.0.0")
        .summary("Commands about users."),
    Spec::container("module", MODULE)
        .docs(Group::Server, "4.0.0")
        .summary("Commands about modules."),
    Spec::node("lastsave", 1, NodeCommand::Lastsave)
        .flags(LOADING_STALE.with(Flags::FAST))
        .categories(Categories::ADMIN.with(Categories::DANGEROUS))
        .tips(&["nondeterministic_output"])
        .docs(Group::Server, "1.0.0")
        .summary("Returns when the node last wrote a snapshot."),
    Spec::node("monitor", 1, NodeCommand::Monitor)
        .flags(ANYTIME.with(Flags::ADMIN))
        .docs(Group::Server, "1.0.0")
        .summary("Streams the requests of all clients as they arrive."),
    Spec::pure("asking", 1, |_, replies| replies.ok())
        .flags(Flags::FAST)
        .categories(Categories::CONNECTION)
        .docs(Group::Cluster, "3.0.0")
        .summary("Does nothing: kvorum never redirects with ASK."),
];

const ACL: &[Spec] = &[
    Spec::pure("acl|cat", -2, categories)
        .flags(ANYTIME)
        .docs(Group::Server, "6.0.0")
        .summary("Lists the categories of commands, or the commands of one."),
    acl("acl|deluser", -3, AclCommand::Deluser)
        .tips(ON_ALL_NODES)
        .docs(Group::Server, "6.0.0")
        .summary("Removes users from the cluster, and closes their connections."),
    acl("acl|dryrun", -4, AclCommand::Dryrun)
        .docs(Group::Server, "7.0.0")
        .summary("Checks whether a user may send a request."),
    Spec::node("acl|genpass", -2, NodeCommand::Acl(AclCommand::Genpass))
        .flags(ANYTIME)
        .docs(Group::Server, "6.0.0")
        .summary("Generates a random password."),
    acl("acl|getuser", 3, AclCommand::Getuser)
        .docs(Group::Server, "6.0.0")
        .summary("Returns a user's permissions."),
    Spec::pure("acl|help", 2, help)
        .flags(LOADING_STALE)
        .docs(Group::Server, "6.0.0")
        .summary("Lists the subcommands."),
    acl("acl|list", 2, AclCommand::List)
        .docs(Group::Server, "6.0.0")
        .summary("Lists all users with their permissions."),
    acl("acl|load", 2, AclCommand::Load)
        .docs(Group::Server, "6.0.0")
        .summary("Replaces the cluster's users with those in this process's `--aclfile`."),
    acl("acl|log", -2, AclCommand::Log)
        .docs(Group::Server, "6.0.0")
        .summary("Lists the requests and logins that this process has denied."),
    acl("acl|save", 2, AclCommand::Save)
        .tips(ON_ALL_NODES)
        .docs(Group::Server, "6.0.0")
        .summary("Writes the cluster's users into this process's `--aclfile`."),
    acl("acl|setuser", -3, AclCommand::Setuser)
        .tips(ON_ALL_NODES)
        .docs(Group::Server, "6.0.0")
        .summary("Creates or changes a user of the cluster."),
    acl("acl|users", 2, AclCommand::Users)
        .docs(Group::Server, "6.0.0")
        .summary("Lists the users."),
    Spec::node("acl|whoami", 2, NodeCommand::Acl(AclCommand::Whoami))
        .flags(ANYTIME)
        .docs(Group::Server, "6.0.0")
        .summary("Returns the connection's user."),
];

const fn acl(name: &'static str, arity: i32, command: AclCommand) -> Spec {
    Spec::node(name, arity, NodeCommand::Acl(command)).flags(ANYTIME.with(Flags::ADMIN))
}

const MODULE: &[Spec] = &[
    Spec::pure("module|help", 2, help)
        .flags(LOADING_STALE)
        .docs(Group::Server, "5.0.0")
        .summary("Lists the subcommands."),
    Spec::pure("module|list", 2, |_, replies| list_modules(replies))
        .flags(Flags::ADMIN.with(Flags::NOSCRIPT))
        .tips(&["nondeterministic_output_order"])
        .docs(Group::Server, "4.0.0")
        .summary("Lists the modules of Redis whose commands are built in."),
];

/// The Redis modules whose commands are built in. Client libraries check MODULE LIST for them.
pub const MODULES: &[(&str, Group)] = &[
    ("ReJSON", Group::Json),
    ("bf", Group::Bloom),
    ("search", Group::Search),
];

/// The version that each of [`MODULES`] reports.
pub const MODULE_VERSION: i64 = 80_400;

fn list_modules(replies: &mut Replies<'_>) {
    replies.array(MODULES.len());
    for (name, _) in MODULES {
        replies.map(4);
        replies.texts(&["name", name, "ver"]);
        replies.integer(MODULE_VERSION);
        replies.texts(&["path", "", "args"]);
        replies.array(0);
    }
}

/// Answers ACL CAT: the categories, or the commands of one, with subcommands as `container|name`.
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
            let wanted = table::with_subcommands().filter(|spec| {
                let mut own = spec.all_categories().names();
                spec.subcommands.is_empty() && own.any(|name| is_asked(&name[1..]))
            });
            let wanted: Vec<&str> = wanted.map(|spec| spec.name).collect();
            replies.array(wanted.len());
            replies.texts(&wanted);
        }
        _ => wrong_subcommand(args).reply(replies),
    }
}
