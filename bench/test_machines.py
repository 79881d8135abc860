"""The loads of bench/machines, its checks of the replicas, and its figures."""

import unittest

from generators import Exchange
from machines_loads import MIXES, WAITAOF
from machines_report import REDIS, VALKEY, WAITING, Result, doubts, overall
from machines_runs import Run, lag_behind, log_ends, require_attached
from processes import BenchError
from resp import parse_info

PRIMARY = (
    b"# Stats\r\nsync_full:2\r\nsync_partial_ok:0\r\n\r\n# Replication\r\nrole:master\r\n"
    b"slave0:ip=::1,port=7001,state=online,offset=14,lag=0\r\n"
    b"slave1:ip=::1,port=7002,state=online,offset=14,lag=0\r\n"
)


def result(title: str, rates: dict[str, list[int]], generator_cores: float = 0.1) -> Result:
    """Runs of one second, in which the primary uses a fifth of a core and each replica a tenth."""
    runs = {side: [Run(rate, 1, [0.2, 0.1, 0.1], generator_cores, 0, 0) for rate in own] for side, own in rates.items()}
    return Result(title, runs, {})


class LoadsTest(unittest.TestCase):
    def test_commas_separate_the_commands(self) -> None:
        self.assertEqual(Exchange([["MULTI"], ["INCR", "a"]], 2).words(), ["MULTI", ",", "INCR", "a"])

    def test_a_request_is_a_command_or_a_transaction(self) -> None:
        for name, mix in MIXES.items():
            commands = mix.exchange.commands
            self.assertEqual(mix.requests, 1 if commands[0] == ["MULTI"] else len(commands), name)

    def test_one_waitaof_follows_whatever_writes(self) -> None:
        for name, mix in MIXES.items():
            commands, lines = mix.exchange
            only_reads = all(command[0] in ("GET", "MGET") for command in commands)
            expected = mix.exchange if only_reads else Exchange([*commands, WAITAOF], lines + 3)
            self.assertEqual(mix.with_waitaof(), expected, name)


class ReplicasTest(unittest.TestCase):
    def test_the_lag_is_that_of_the_slowest_server_over_all_logs(self) -> None:
        servers = [{1: 10, 2: 17}, {1: 9, 2: 20}, {1: 8, 2: 18}]
        self.assertEqual(log_ends(servers), {1: 10, 2: 20})
        self.assertEqual(lag_behind(log_ends(servers), servers), 4)

    def test_a_missing_replica_lacks_its_whole_log(self) -> None:
        servers = [{1: 10}, {1: 10, 2: 20}]
        self.assertEqual(lag_behind(log_ends(servers), servers), 20)

    def test_a_lead_in_one_log_does_not_hide_a_lag_in_another(self) -> None:
        self.assertEqual(lag_behind({1: 10, 2: 20}, [{1: 15, 2: 19}]), 1)

    def test_both_replicas_must_be_attached_all_the_time(self) -> None:
        require_attached(parse_info(PRIMARY))
        losses = [
            PRIMARY.partition(b"slave1")[0],
            PRIMARY.replace(b"online", b"wait_bgsave", 1),
            PRIMARY.replace(b"sync_full:2", b"sync_full:3"),
            PRIMARY.replace(b"sync_partial_ok:0", b"sync_partial_ok:1"),
        ]
        for reply in losses:
            with self.subTest(reply=reply), self.assertRaisesRegex(BenchError, "lost a replica"):
                require_attached(parse_info(reply))


class FiguresTest(unittest.TestCase):
    def test_shares_are_taken_within_a_round_of_the_rival_with_the_better_median(self) -> None:
        rates = {REDIS: [900, 150, 100], VALKEY: [100, 200, 400], WAITING: [999] * 3, "ours": [200, 100, 800]}
        self.assertEqual(result("drifting", rates).share("ours"), 2)

    def test_each_load_has_its_own_better_rival(self) -> None:
        results = [
            result("fast", {REDIS: [100], VALKEY: [50], "ours": [800]}),
            result("slow", {REDIS: [50], VALKEY: [100], "ours": [50]}),
        ]
        total = overall(results, "ours")
        self.assertAlmostEqual(total.geometric_mean, 2)
        self.assertEqual((total.weakest_share, total.weakest_load), (0.5, "slow"))

    def test_two_binaries_are_compared_with_each_other(self) -> None:
        results = [result("load", {REDIS: [1], VALKEY: [1], "old": [100], "new": [150]})]
        self.assertEqual(overall(results, "new", "old").weakest_share, 1.5)

    def test_costs_are_taken_for_each_server_over_all_requests(self) -> None:
        self.assertEqual(result("load", {"ours": [100, 300]}).processor_us("ours"), [1000, 500, 500])

    def test_a_busy_generator_is_reported(self) -> None:
        results = [result("light", {"ours": [1]}), result("heavy", {"ours": [1]}, generator_cores=0.9)]
        self.assertEqual(doubts(results), ["The generator may have limited ours under heavy."])

    def test_elections_are_reported(self) -> None:
        runs = [Run(1, 1, [0.2], 0.1, 0, 0, elections) for elections in (0, 2, 0)]
        self.assertEqual(
            doubts([Result("load", {"ours": runs}, {})]), ["Elections disturbed 1 of 3 runs of ours under load."]
        )
