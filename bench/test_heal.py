"""The conditions of bench/heal: a benchmark that cannot fail proves nothing."""

import unittest
from dataclasses import replace

from heal_health import MANAGER, Observation
from heal_nodes import Usage
from heal_report import Result

REPLICA = {"commit": 9, "applied": 9, "voters": [1, 2, 3], "state_hash": "00000000000000ab"}
RESULT = Result(
    scenario="replace",
    data_bytes=1000,
    healed_seconds=1,
    obstacle=None,
    usage_by_port={1: Usage(1, 1600, 2000, 2000)},
    new_node_port=1,
    written_bytes=100,
    bytes_per_second=10,
    bytes_per_second_wanted=20,
    errors={},
    p99_ms_median=1,
    p99_ms_worst=1,
    hashes="equal",
)


def observation(**third_replica: object) -> Observation:
    """Three nodes with one shard. The arguments change the shard's replica on node 3."""
    shards = {1: REPLICA, 2: REPLICA, 3: {**REPLICA, **third_replica}}
    statuses = [
        {"node": node, "manager": {"group": MANAGER, **REPLICA}, "groups": [{"group": 1, **replica}]}
        for node, replica in shards.items()
    ]
    layout = {"shards": [{"shard": 1, "nodes": [1, 2, 3]}], "moves": [], "orders": [], "settled": True}
    return Observation(layout, [{"ready": True, "status": status} for status in statuses])


class HealthTest(unittest.TestCase):
    def test_a_replica_must_be_there_loaded_up_to_date_and_a_voter(self) -> None:
        self.assertIsNone(observation().obstacle({1: 9}))
        self.assertEqual(observation(commit=2, applied=2).obstacle({1: 9}), "shard 1 on node 3 is 7 entries behind")
        self.assertEqual(observation(group=2).obstacle({}), "shard 1 on node 3 is missing")
        self.assertEqual(observation(loading=True).obstacle({}), "shard 1 on node 3 is loading")
        self.assertIsNotNone(observation(voters=[1, 2]).obstacle({}))

    def test_hashes_are_compared_only_at_equal_indexes(self) -> None:
        self.assertEqual(observation().hashes_are_equal(), {MANAGER: True, 1: True})
        self.assertEqual(observation(state_hash="cd").hashes_are_equal(), {MANAGER: True, 1: False})
        for unknown in (observation(state_hash="cd", applied=8), observation(state_hash="0"), observation(group=2)):
            self.assertEqual(unknown.hashes_are_equal(), {MANAGER: True})


class ConditionsTest(unittest.TestCase):
    def test_a_result_at_every_limit_passes(self) -> None:
        self.assertEqual(RESULT.misses, [])

    def test_each_condition_can_be_missed(self) -> None:
        for result in (
            replace(RESULT, healed_seconds=None),
            replace(RESULT, hashes="not comparable"),
            replace(RESULT, errors={"-UNKNOWN": 1}),
            replace(RESULT, bytes_per_second=9),
            replace(RESULT, scenario="freeze"),
            replace(RESULT, scenario="restart"),
            replace(RESULT, usage_by_port={1: Usage(1, 1601, 2000, 2000)}),
            replace(RESULT, usage_by_port={1: Usage(1, 1600, 2001, 2000)}),
        ):
            self.assertEqual(len(result.misses), 1, result)
