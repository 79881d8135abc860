"""The part of bench/shards that compares rates and latencies with and without a router."""

from argparse import Namespace
from functools import partial
from statistics import median

from alternation import alternate
from generators import CASES_C1, CASES_C50, Case, Timing, kvorum_bench
from servers import address, kvorum_up
from summary import pair_cells, print_header, print_row


def router(options: Namespace) -> object:
    def measure(case: Case, port: int) -> Timing:
        flags = ["--address", address(port), "--seconds", options.seconds, *case.kvorum_flags()]
        side = kvorum_bench(options.kvorum, *flags)["reads" if case.command == "GET" else "writes"]
        return Timing(side["per_second"], side["p50_ms"], side["p99_ms"])

    rows = {}
    with kvorum_up(options.kvorum, options.port, options.dir, shards=1) as cluster:
        kvorum_bench(options.kvorum, *cluster.cluster_client_flags(), "--fill", "--seconds", 1)
        ports = {"direct": cluster.primary_port(1), "router": cluster.router_port}
        print_header("thousand requests/s", "direct", "router", "ratio", "direct p50", "more at p50")
        for case in CASES_C1 + CASES_C50:
            sides = {name: partial(measure, case, port) for name, port in ports.items()}
            rows[case.title] = row = alternate(sides, options.rounds)
            rates = ([run.rate for run in runs] for runs in row.values())
            direct, routed = (median(run.p50_ms for run in runs) for runs in row.values())
            print_row(case.title, *pair_cells(*rates), f"{direct:.3f} ms", f"{1000 * (routed - direct):.0f} us")
    return rows
