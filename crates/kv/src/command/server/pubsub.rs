//! Pub/Sub commands. The front end handles them without the keyspace; they are in the table for their arity,
//! their flags and COMMAND.

use crate::command::server::introspect::help;
use crate::spec::{ALL_KEYS, Flags, Group, Keys, ListenCommand, NodeCommand, ONE_KEY, Spec};

const LOADING_STALE: Flags = Flags::LOADING.with(Flags::STALE);
const LISTENS: Flags = Flags::NOSCRIPT.with(LOADING_STALE);

/// Shard channels hash to slots, but are not keys.
const NOT_KEYS: &[&str] = &["not_key"];

const PER_CHANNEL: &str = "O(N) in the number of channels";
const PER_LISTENER: &str = "O(N) in the numbers of listeners and of patterns";

pub(crate) const SPECS: &[Spec] = &[
    message("publish", 3, ListenCommand::Publish)
        .flags(LOADING_STALE.with(Flags::FAST))
        .docs(Group::PubSub, "2.0.0")
        .summary("Sends a message to a channel's subscribers.")
        .complexity(PER_LISTENER),
    message("spublish", 3, ListenCommand::Spublish)
        .flags(LOADING_STALE.with(Flags::FAST))
        .keys(ONE_KEY, NOT_KEYS)
        .docs(Group::PubSub, "7.0.0")
        .summary("Sends a message to a shard channel's subscribers.")
        .complexity("O(N) in the number of subscribers"),
    message("subscribe", -2, ListenCommand::Subscribe)
        .flags(LISTENS)
        .docs(Group::PubSub, "2.0.0")
        .summary("Subscribes to channels.")
        .complexity(PER_CHANNEL),
    message("unsubscribe", -1, ListenCommand::Unsubscribe)
        .flags(LISTENS)
        .docs(Group::PubSub, "2.0.0")
        .summary("Unsubscribes from the given channels, or from all.")
        .complexity(PER_CHANNEL),
    message("psubscribe", -2, ListenCommand::Psubscribe)
        .flags(LISTENS)
        .docs(Group::PubSub, "2.0.0")
        .summary("Subscribes to all channels that match patterns.")
        .complexity("O(N) in the number of patterns"),
    message("punsubscribe", -1, ListenCommand::Punsubscribe)
        .flags(LISTENS)
        .docs(Group::PubSub, "2.0.0")
        .summary("Unsubscribes from the given patterns, or from all.")
        .complexity("O(N) in the number of patterns"),
    message("ssubscribe", -2, ListenCommand::Ssubscribe)
        .flags(LISTENS)
        .keys(ALL_KEYS, NOT_KEYS)
        .docs(Group::PubSub, "7.0.0")
        .summary("Subscribes to shard channels.")
        .complexity(PER_CHANNEL),
    message("sunsubscribe", -1, ListenCommand::Sunsubscribe)
        .flags(LISTENS)
        .keys(ALL_KEYS, NOT_KEYS)
        .docs(Group::PubSub, "7.0.0")
        .summary("Unsubscribes from the given shard channels, or from all.")
        .complexity(PER_CHANNEL),
    Spec::container("pubsub", PUBSUB)
        .docs(Group::PubSub, "2.8.0")
        .summary("Commands that inspect subscriptions."),
];

const PUBSUB: &[Spec] = &[
    about("pubsub|channels", -2, ListenCommand::Channels)
        .docs(Group::PubSub, "2.8.0")
        .summary("Lists the channels that have subscribers.")
        .complexity("O(N) in the number of channels"),
    Spec::pure("pubsub|help", 2, help)
        .flags(LOADING_STALE)
        .docs(Group::PubSub, "6.2.0")
        .summary("Lists the subcommands."),
    about("pubsub|numpat", 2, ListenCommand::Numpat)
        .docs(Group::PubSub, "2.8.0")
        .summary("Counts the patterns that have subscribers."),
    about("pubsub|numsub", -2, ListenCommand::Numsub)
        .docs(Group::PubSub, "2.8.0")
        .summary("Counts the subscribers of channels.")
        .complexity(PER_CHANNEL),
    about("pubsub|shardchannels", -2, ListenCommand::Shardchannels)
        .docs(Group::PubSub, "7.0.0")
        .summary("Lists the shard channels that have subscribers.")
        .complexity("O(N) in the number of channels"),
    about("pubsub|shardnumsub", -2, ListenCommand::Shardnumsub)
        .docs(Group::PubSub, "7.0.0")
        .summary("Counts the subscribers of shard channels.")
        .complexity(PER_CHANNEL),
];

const fn message(name: &'static str, arity: i32, command: ListenCommand) -> Spec {
    Spec::node(name, arity, NodeCommand::Listen(command)).flags(Flags::PUBSUB)
}

const fn about(name: &'static str, arity: i32, command: ListenCommand) -> Spec {
    message(name, arity, command).flags(LOADING_STALE)
}

const _: () = assert!(
    matches!(ONE_KEY, Keys::Range { .. }),
    "a channel's slot is found as a key's"
);
