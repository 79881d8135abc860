"""The sizes of the runs of bench/everyday, and its figures."""

import unittest

from alternation import Round
from everyday_report import ONE_NODE, REDIS, THREE_REDIS, Result, overall, summarise
from everyday_runs import GROWTH_MAX, Run, next_batches


def result(title: str, *rates: tuple[int, int]) -> Result:
    """Rounds of one second, in each of which the cluster commits 10 entries and uses half a core."""
    rounds = [Round({REDIS: Run(redis, 1, 0, 1, 0), "ours": Run(ours, 1, 10, 0.5, 0)}, 0) for redis, ours in rates]
    return Result(title, title, summarise(rounds), rounds)


class EverydayTest(unittest.TestCase):
    def test_shares_are_taken_within_a_round_and_costs_over_all_requests(self) -> None:
        figures = result("drifting", (100, 50), (200, 40), (420, 210)).servers["ours"]
        self.assertEqual(figures.share, 0.5)
        self.assertEqual(figures.commits_per_request, 0.1)
        self.assertEqual(figures.processor_us_per_request, 5000)

    def test_geometric_mean_and_weakest_load(self) -> None:
        total = overall([result("fast", (100, 100)), result("slow", (100, 1))])["ours"]
        self.assertAlmostEqual(total.geometric_mean, 0.1)
        self.assertEqual((total.weakest_share, total.weakest_load), (0.01, "slow"))

    def test_only_three_nodes_are_compared_with_three_redis(self) -> None:
        rates = {REDIS: 100, THREE_REDIS: 50, "ours": 40, ONE_NODE: 110}
        rounds = [Round({name: Run(rate, 1, 0, 1, 0) for name, rate in rates.items()}, 0)]
        totals = overall([Result("load", "load", summarise(rounds), rounds)])
        shares = {name: total.weakest_share for name, total in totals.items()}
        self.assertEqual(shares, {"ours": 0.4, "ours beside three Redis": 0.8, ONE_NODE: 1.1})

    def test_runs_follow_the_rate_within_bounds(self) -> None:
        self.assertEqual(next_batches(100, 4, 1), 25)
        self.assertEqual(next_batches(1, 10, 1), 1)
        self.assertEqual(next_batches(1, 0.001, 1), GROWTH_MAX)
