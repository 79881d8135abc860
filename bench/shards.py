"""Measures what shards, routers and moves cost, on this machine: three nodes on loopback.

  router    the router beside the nodes themselves, alternated
  shards    three shards beside one, for clients that know clusters
  move      a gigabyte moved from one shard to another: alone, and under half load in open loop (up to 20 minutes)
  grow      a fourth shard gets 250 MB: alone, and under half load, with the p99 before and meanwhile
  saturate  a thousand slots moved while 50 clients write to nothing but these
  calm      7.5 million keys: a scan for few, a restart, and a new shard beside 8,000 requests a second
  floor     the same rate on one redis-server that syncs each write: how calm the machine itself is
  backup    10 million keys: backups at half load, a restore, and redis-server's RDB beside them
  failover  kill -9 of a shard's primary, again and again, under a writer behind a router

Without names all are measured. Prints Markdown; --json FILE keeps every figure. Needs a release build of kvorum
(cargo build --release), which it makes if it is not there.
"""

import argparse
from collections.abc import Callable

from launcher import add_seconds, count, new_parser, progress, release_build, save_json
from shards_backup import backup
from shards_calm import calm, floor
from shards_failover import failover
from shards_moves import grow, move, saturate
from shards_rates import router, shards

PARTS: dict[str, Callable[[argparse.Namespace], object]] = {
    part.__name__: part for part in (router, shards, move, grow, saturate, calm, floor, backup, failover)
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
    parser.add_argument("--megabytes", type=count, help="what the parts move (default 1000) and grow (250) move")
    parser.add_argument("--keys", type=int, help="keys of the parts calm (default 7,500,000) and backup (10,000,000)")
    parser.add_argument("--scans", type=int, default=3, help="scans of the part calm (default 3); 0.1.0 needs minutes")
    parser.add_argument("--kvorum", help="the kvorum binary (default: builds target/release)")
    parser.add_argument("--json", help="write every figure to this file")
    options = parser.parse_args()
    for part in options.parts:
        if part not in PARTS:
            parser.error(f"no part {part}: choose from {', '.join(PARTS)}")
    return options
