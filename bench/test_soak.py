"""bench/soak tells growth from noise, and misses no failure."""

import unittest
from collections.abc import Callable
from typing import Any
from xml.etree import ElementTree

from chart import PLOT_HEIGHT, PLOT_WIDTH, Panel, draw
from processes import BenchError
from resp_async import Replies, parse_reply
from soak_report import (
    DISK_MB,
    JUDGED_FROM_WRITTEN_BYTES,
    MEMORY_MB,
    P99_MS,
    Report,
    Tolerance,
    trend,
)
from soak_samples import Sample
from soak_tally import Deliveries, Tally

SECONDS = 1200


def grows(figure: Callable[[int], float], tolerance: Tolerance) -> bool:
    return trend([(at, figure(at)) for at in range(SECONDS)], SECONDS, tolerance).grows


def misses(written_bytes: int = JUDGED_FROM_WRITTEN_BYTES, **from_second_800: Any) -> list[str]:
    samples = [Sample(at, [5e8], [1e9], 4, 0, 0, 0, at - at % 120, False) for at in range(SECONDS)]
    samples[800:] = [sample._replace(**from_second_800) for sample in samples[800:]]
    return Report(SECONDS, [], Tally(), samples, [], written_bytes, 120, []).misses


class TrendTest(unittest.TestCase):
    def test_a_sawtooth_is_level_in_every_phase(self) -> None:
        for period in (100, 230, 300):
            for phase in range(0, period, 10):
                series = [(float(at), 200 + 800 * ((at + phase) % period) / period) for at in range(SECONDS)]
                self.assertFalse(trend(series, SECONDS, DISK_MB).grows, (period, phase))

    def test_a_warm_up_and_two_noisy_minutes_are_level(self) -> None:
        self.assertFalse(grows(lambda at: min(at, 400), MEMORY_MB))
        self.assertFalse(grows(lambda at: 500 if at > 1080 else 10, P99_MS))

    def test_growth_shows_through_a_sawtooth_and_a_spike(self) -> None:
        self.assertTrue(grows(lambda at: 2 * at + 3 * (at % 230), DISK_MB))
        self.assertTrue(grows(lambda at: 2000 if 500 < at < 520 else 500 + at / 4, MEMORY_MB))


class ConditionsTest(unittest.TestCase):
    def test_each_fault_of_the_nodes_is_a_miss(self) -> None:
        self.assertEqual(misses(), [])
        self.assertEqual(misses(terms=6), ["elections: 2, the first at 800 s"])
        self.assertEqual(misses(backup_failed=True), ["a backup had failed at 800 s"])
        self.assertEqual(misses(backup_at=720), ["no backup for two intervals at 961 s"])
        self.assertEqual(misses(memory_bytes=[6e8]), ["not level: node 1: memory, MB"])
        self.assertEqual(misses(disk_bytes=[2e9]), ["not level: node 1: disk, MB"])

    def test_the_disk_may_grow_before_the_first_snapshots(self) -> None:
        self.assertEqual(misses(written_bytes=10**8, disk_bytes=[2e9]), [])

    def test_a_repeated_job_does_not_hide_a_lost_one(self) -> None:
        jobs = Deliveries()
        for job in (1, 2):
            jobs.arrive(1)
            jobs.acknowledge(job)
        self.assertEqual(jobs.misses("jobs"), ["1 of 2 jobs did not arrive", "1 of 2 jobs arrived again"])


class RepliesTest(unittest.IsolatedAsyncioTestCase):
    def test_an_error_inside_an_array_is_raised(self) -> None:
        with self.assertRaisesRegex(BenchError, "^OOM full$"):
            parse_reply(b"*2\r\n+OK\r\n-OOM full\r\n")

    async def test_replies_may_be_cut_anywhere(self) -> None:
        data = b"*3\r\n:-1\r\n$-1\r\n$3\r\n\r\n-\r\n+OK\r\n:7\r\n"
        for cut in range(len(data)):
            replies = Replies()
            both = replies.take(2, 30)
            replies.data_received(data[:cut])
            replies.data_received(data[cut:])
            self.assertEqual(await both, [[-1, None, "\r\n-"], "OK"])
            self.assertEqual(await replies.take(1, 30), [7])

    async def test_silence_after_an_earlier_reply_and_a_closed_connection_are_errors(self) -> None:
        replies = Replies()
        first = replies.take(1, 0.01)
        replies.data_received(b"+OK\r\n")
        await first
        with self.assertRaisesRegex(BenchError, "^no reply"):
            await replies.take(1, 0.05)
        replies.connection_lost(None)
        with self.assertRaisesRegex(BenchError, "closed"):
            await replies.take(1, 30)


class ChartTest(unittest.TestCase):
    def test_points_lie_on_their_axes(self) -> None:
        linear = Panel("a < b", {"line": [(0, 0), (600, 50), (1200, 100)]})
        logarithmic = Panel("p99", {"line": [(0, 0), (600, 10), (1200, 100)]}, is_logarithmic=True)
        lines = ElementTree.fromstring(draw([linear, logarithmic], SECONDS)).findall(".//{*}polyline")
        diagonal = f"0,{PLOT_HEIGHT} {PLOT_WIDTH // 2},{PLOT_HEIGHT // 2} {PLOT_WIDTH},0"
        self.assertEqual([line.get("points") for line in lines], [diagonal] * 2)
