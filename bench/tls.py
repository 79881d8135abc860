"""Measures what TLS costs kvorum with one node and with three, and redis-server, in about five minutes.

Prints thousand requests a second of 50 clients and the ratio TLS/plain: medians of alternated rounds, and the quartiles
of the ratio. With TLS the nodes also encrypt their own traffic. The load generator shares the machine, and pays for its
side of TLS. Needs a redis-server with TLS.
"""

import re
import shutil
from argparse import Namespace
from functools import partial

from alternation import alternate
from generators import CASES_C50, kvorum_bench
from launcher import add_only, add_seconds, count, new_parser
from processes import require, temporary_directory
from servers import DURABLE, PORTS_PER_CLUSTER, address, kvorum_up, redis_server
from summary import pair_cells, print_header, print_row


def main() -> None:
    parser = new_parser(__doc__, rounds=5)
    add_seconds(parser, 2, count)
    add_only(parser)
    parser.add_argument("binary")
    options = parser.parse_args()
    require("redis-server")
    tls_port = options.port + PORTS_PER_CLUSTER
    print_header("server, load", "plain", "TLS", "ratio")
    with temporary_directory(options.dir) as certificates:
        trust = ["--tls-ca", certificates / "ca.crt"]
        for nodes in (1, 3):
            up = partial(kvorum_up, options.binary, nodes=nodes, shards=1, router=False)
            with up(options.port, options.dir) as plain, up(tls_port, options.dir, "--tls") as encrypted:
                shutil.copytree(encrypted.directory / "tls", certificates, dirs_exist_ok=True)
                tls_flags = encrypted.cluster_client_flags() + trust
                measure(f"kvorum, nodes: {nodes}", plain.cluster_client_flags(), tls_flags, options)
        settings = [*DURABLE, "--tls-port", tls_port, "--tls-auth-clients", "no"]
        settings += ["--tls-cert-file", certificates / "server.crt", "--tls-key-file", certificates / "server.key"]
        with redis_server(options.port, options.dir, settings):
            measure("Redis", ["--address", address(options.port)], ["--address", address(tls_port), *trust], options)


def measure(server: str, plain_flags: list[object], tls_flags: list[object], options: Namespace) -> None:
    for flags in (plain_flags, tls_flags):
        kvorum_bench(options.binary, *flags, "--fill", "--pipeline", 16, "--seconds", 1)
    for case in CASES_C50:
        title = f"{server}, {case.command}" + (f", pipelines of {case.pipeline}" if case.pipeline > 1 else "")
        if re.search(options.only, title):
            rate = partial(case.kvorum_rate, options.binary, "--seconds", options.seconds)
            sides = {"plain": partial(rate, *plain_flags), "TLS": partial(rate, *tls_flags)}
            print_row(title, *pair_cells(*alternate(sides, options.rounds).values()))
