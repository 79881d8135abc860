"""A reply counts only when it is complete and no error."""

import sys
import unittest

from generators import Timing, parse_timing
from processes import BenchError, run
from resp import ReplyCounter

TRANSACTION = b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:-1\r\n+OK\r\n"


def feed(replies: bytes, lines: int, size: int) -> list[bool]:
    counter = ReplyCounter(lines)
    return [counter.feed(replies[at : at + size]) for at in range(0, len(replies), size)]


class ReplyCounterTest(unittest.TestCase):
    def test_only_the_last_byte_completes_the_replies(self) -> None:
        for size in range(1, len(TRANSACTION) + 1):
            *earlier, last = feed(TRANSACTION, 6, size)
            self.assertTrue(last)
            self.assertNotIn(True, earlier)

    def test_a_failure_is_found_however_the_bytes_arrive(self) -> None:
        failures = {
            b"-ERR first\r\n:1\r\n": "-ERR first$",
            b"+OK\r\n+QUEUED\r\n*1\r\n-WRONGTYPE in EXEC\r\n": "-WRONGTYPE in EXEC$",
            b"+OK\r\n+QUEUED\r\n*-1\r\n": r"\*-1$",
            b":1\r\n$-1\r\n": r"\$-1$",
        }
        for replies, message in failures.items():
            for size in range(1, len(replies) + 1):
                with self.subTest(replies=replies, size=size), self.assertRaisesRegex(BenchError, message):
                    feed(replies, replies.count(b"\n"), size)

    def test_surplus_replies_fail(self) -> None:
        with self.assertRaisesRegex(BenchError, "more replies"):
            ReplyCounter(5).feed(TRANSACTION)

    def test_a_closed_connection_fails(self) -> None:
        with self.assertRaisesRegex(BenchError, "closed"):
            ReplyCounter(1).feed(b"")


class GeneratorTest(unittest.TestCase):
    def test_the_command_may_contain_quotes_and_commas(self) -> None:
        output = '"test","rps"\n"EVAL f("a","b") 0","1500.5","0.3","0.1","0.2","0.7","0.9","4.0"\n'
        self.assertEqual(parse_timing(output), Timing(1500.5, 0.2, 0.9))

    def test_a_header_alone_is_no_result(self) -> None:
        with self.assertRaises(BenchError):
            parse_timing('"test","rps","avg","min","p50","p95","p99","max"\n')

    def test_a_failed_generator_fails_the_run_with_its_message(self) -> None:
        with self.assertRaisesRegex(BenchError, "OOM"):
            run(sys.executable, "-c", "print(1000); raise SystemExit('OOM')")

    def test_a_stuck_generator_fails_the_run(self) -> None:
        with self.assertRaisesRegex(BenchError, "did not finish"):
            run("sleep", 60, timeout=0.05)
