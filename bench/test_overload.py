"""bench/overload counts only successful replies, and misses no failure."""

import socket
import unittest
from collections import Counter

from overload_loads import Writer
from overload_report import Result

GOOD = Result("case", 1000, 800, (100, 400, 450), 300, 0, {})


class OverloadTest(unittest.TestCase):
    def test_each_fault_is_a_miss(self) -> None:
        self.assertEqual(GOOD.misses, [])
        self.assertEqual(GOOD._replace(overload_rate=790).misses, ["the rate fell to 0.79 of the best"])
        self.assertEqual(GOOD._replace(elections=1).misses, ["elections: 1"])
        self.assertEqual(GOOD._replace(errors={"TRYAGAIN": 2}).misses, ["2 client errors: TRYAGAIN"])

    def test_memory_may_grow_only_within_the_documented_size(self) -> None:
        self.assertEqual(GOOD._replace(peak_memory_bytes=(100, 150, 300)).misses, [])
        self.assertIn("memory grew", GOOD._replace(peak_memory_bytes=(100, 400, 700)).misses[0])

    def test_replies_count_once_however_the_bytes_arrive(self) -> None:
        replies = b"+OK\r\n-TRYAGAIN later\r\n+OK\r\n"
        for size in range(1, len(replies) + 1):
            errors: Counter[str] = Counter()
            client, server = socket.socketpair()
            with client, server:
                writer, successes = Writer(client, errors), 0
                for at in range(0, len(replies), size):
                    server.sendall(replies[at : at + size])
                    successes += writer.receive() or 0
                self.assertEqual((successes, writer.answered, errors), (2, 3, {"TRYAGAIN": 1}))
                server.close()
                self.assertIsNone(writer.receive())
