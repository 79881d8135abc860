"""The order of rounds, and the figures that come from them."""

import itertools
import unittest
from unittest.mock import patch

from alternation import Round, alternate, by_side, quietest, run_rounds
from summary import number, with_quartiles


class AlternationTest(unittest.TestCase):
    def test_every_second_round_is_reversed(self) -> None:
        step = itertools.count().__next__
        self.assertEqual(alternate({"a": step, "b": step}, 3), {"a": [0, 3, 4], "b": [1, 2, 5]})

    def test_a_disturbed_round_is_replaced(self) -> None:
        ticks = [(0, 0), (0, 100), (0, 100), (50, 200), (50, 200), (51, 300)]
        with patch("alternation.processor_ticks", side_effect=ticks):
            rounds = run_rounds({"a": itertools.count().__next__}, 2, retries=5)
        self.assertEqual(rounds[1], Round({"a": 1}, 0.5))
        self.assertEqual(by_side(quietest(rounds, 2)), {"a": [0, 2]})

    def test_a_passed_deadline_leaves_one_round(self) -> None:
        self.assertEqual(len(run_rounds({"a": lambda: 1}, 5, deadline=0)), 1)


class SummaryTest(unittest.TestCase):
    def test_quartiles(self) -> None:
        self.assertEqual(with_quartiles([5, 1, 4, 2, 3]), "3.00 (2.00-4.00)")
        self.assertEqual(with_quartiles([0.5]), "0.50 (0.50-0.50)")

    def test_small_and_large_numbers_keep_their_digits(self) -> None:
        for value, text in {0: "0", 0.00512: "0.0051", 0.999: "1.00", 12.34: "12.3", 54321.4: "54,321"}.items():
            self.assertEqual(number(value), text)
