"""Measures what routers and an operator's work cost, on this machine: three nodes on loopback.

  router    the router beside the nodes themselves, alternated
  grow      a fourth shard gets 250 MB: alone, and under half load, with the p99 before and meanwhile
  restart   7.5 million keys: a restart of all nodes at once
  backup    10 million keys: backups at half load, a restore, and redis-server's RDB beside them
  failover  kill -9 of a shard's primary, again and again, under a writer behind a router

Without names all are measured. Prints Markdown; --json FILE keeps every figure. Needs a release build of kvorum
(cargo build --release), which it makes if it is not there.
"""

import argparse
from collections.abc import Callable

from launcher import add_seconds, count, new_parser, progress, release_build, save_json
from shards_backup import backup
from shards_grow import grow
from shards_outages import failover, restart
from shards_router import router

PARTS: dict[str, Callable[[argparse.Namespace], object]] = {
    part.__name__: part for part in (router, grow, restart, backup, failover)
}


def main() -> None:
    options = parse()
    options.kvorum = options.kvorum or release_build()
    results = {}
    for part in options.parts or PARTS:
        progress(f"-- {part}")
        results[part] = PARTS[part](options)
    save_json(options.json, results)


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, rounds=3, port=23000)
    add_seconds(parser, 4, count)
    parser.add_argument("parts", nargs="*", metavar="PART", help="parts to measure (default: all)")
    parser.add_argument("--kills", type=int, default=50, help="kills of the part failover (default 50)")
    parser.add_argument("--megabytes", type=count, default=250, help="what the part grow moves (default 250)")
    parser.add_argument(
        "--keys", type=int, help="keys of the parts restart (default 7.5 million) and backup (10 million)"
    )
    parser.add_argument("--kvorum", help="the kvorum binary (default: builds target/release)")
    parser.add_argument("--json", help="write every figure to this file")
    options = parser.parse_args()
    for part in options.parts:
        if part not in PARTS:
            parser.error(f"no part {part}: choose from {', '.join(PARTS)}")
    return options
