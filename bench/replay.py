"""Checks that the programs of two processors reach the same state.

A release writes a log with commands whose results could depend on the processor. Then its three nodes start again, one
with the other processor's program, replay their logs, and apply the same commands once more. All replicas of each
shard must have the same hash both times. With --data, the same is done with archives of data directories.

    deploy/build-arm && bench/replay target/debug/kvorum target/arm/kvorum target/tools/bin/kvorum-0.6.0
"""

import json
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from launcher import new_parser, progress
from processes import BenchError, Daemon, daemon, run, temporary_directory, wait_until
from resp import call
from servers import address, http

NODES = (1, 2, 3)
FOREIGN_NODE = 2
PATIENCE_SECONDS = 600
# The length of `numbers` in the scripts. Each call pairs one of them with all, which is short even in an emulator.
NUMBERS = 22

# Each script stores all that it computes or hears in its key, so that the state's hash covers replies too.
PROLOGUE = """
local k, random = KEYS[1], math.random
local numbers = {0, -1 / math.huge, 1, -1, 0.5, 2^31, 2^53, 2^63, -2^63, 2^64, 1e308, 5e-324, 1/0, -1/0, 0/0, -(0/0)}
math.randomseed(1)
while #numbers < tonumber(ARGV[2]) do numbers[#numbers + 1] = (random() - 0.5) * 10 ^ random(-3, 9) end
local kept = {}
local function keep(...) kept[#kept + 1] = cmsgpack.pack({...}) end
local function try(command, ...) keep(redis.pcall(command, ...)) end
local i = tonumber(ARGV[1])
local x = numbers[i]
for j, y in ipairs(numbers) do
"""
EPILOGUE = """
end
return redis.call('APPEND', k, table.concat(kept))
"""
SCRIPTS = {
    "operators": "keep(x + y, x - y, x * y, x / y, x % y, x ^ y, x * y + x, x < y, x .. y)",
    "math": """for _, name in ipairs{'atan2', 'fmod', 'ldexp', 'max', 'min'} do keep(math[name](x, y)) end
        for name in ('acos asin atan ceil cos cosh exp floor frexp log log10 modf sin sinh sqrt tan tanh'):gmatch('%w+')
        do keep(math[name](x / y)) end""",
    "conversions": """keep(('%d %x %.17g %e %f'):format(x, x, x / y, x, y), struct.pack('fdil', x / y, x / y, x, x))
        keep(bit.tobit(x), bit.lshift(x, y), pcall(cjson.encode, x / y)) keep(collectgarbage('count'))""",
    "counters": """try('SET', k .. 's', x) try('INCRBYFLOAT', k .. 's', y)
        try('HINCRBYFLOAT', k .. 'h', i, y)""",
    "scores": """try('ZADD', k .. 'a', x, 'm') try('ZADD', k .. 'b', y, 'm') try('ZINCRBY', k .. 'b', x, 'm')
        local aggregate = ({'SUM', 'MIN', 'MAX'})[j % 3 + 1]
        try('ZUNIONSTORE', k .. 'u', 2, k .. 'a', k .. 'b', 'WEIGHTS', y, x, 'AGGREGATE', aggregate)
        try('ZSCORE', k .. 'u', 'm')""",
    "places": """try('GEOADD', k .. 'g', x % 180, y % 85, j) try('ZADD', k .. 'g', x, 'odd')
        try('GEODIST', k .. 'g', j, 'odd')
        if j == 1 then
            try('GEOSEARCHSTORE', k .. i, k .. 'g', 'FROMMEMBER', 'odd', 'BYRADIUS', 9e6, 'm', 'ASC', 'STOREDIST')
        end""",
    "estimates": """try('PFADD', k .. 'p', x .. y) try('BF.RESERVE', k .. j, 1 / (j + 1), 2) try('BF.ADD', k .. j, x)
        if j == 1 then try('PFCOUNT', k .. 'p') try('MEMORY', 'USAGE', k .. 1) end""",
    "documents": """try('JSON.SET', k .. 'd', '$', x) try('JSON.NUMMULTBY', k .. 'd', '$', y)
        try('JSON.NUMINCRBY', k .. 'd', '$', y) try('JSON.NUMPOWBY', k .. 'd', '$', 0.3)
        try('JSON.SET', k .. 'v', '$', '[' .. x .. ',' .. y .. ']', 'FPHA', 'FP16') try('JSON.GET', k .. 'v')""",
}


def main() -> None:
    parser = new_parser(__doc__, rounds=None)
    parser.add_argument("native", help="the program for this machine")
    parser.add_argument("foreign", help="a command that runs the same source on another processor")
    parser.add_argument("release", help="the program of release 0.4.0 or later for this machine")
    parser.add_argument("--data", nargs="*", default=[], metavar="ARCHIVE", help="archives with data/node-{1,2,3}")
    options = parser.parse_args()
    mixed = [options.foreign if node == FOREIGN_NODE else options.native for node in NODES]
    for archive in [None, *options.data]:
        with temporary_directory(options.dir) as folder:
            cluster = Cluster(folder / "data", options.port)
            if archive:
                run("tar", "--extract", "--file", archive, "--directory", folder)
                cluster.readdress(options.native)
            else:
                cluster.create(options.release)
            with cluster.running(mixed):
                progress(f"{archive or options.release}: after the replay: {cluster.equal_hashes()}")
                cluster.write()
                progress(f"{archive or options.release}: after new writes: {cluster.equal_hashes()}")


class Cluster:
    """Three nodes, each of which has a replica of every shard."""

    def __init__(self, folder: Path, port: int) -> None:
        self._folder, self._port = folder, port
        self._nodes: list[Daemon] = []
        folder.mkdir()

    def create(self, program: str) -> None:
        with self.running([program] * len(NODES)):
            run(program, "ctl", "init", "--nodes", ",".join(self._address(node, 200) for node in NODES))
            self.equal_hashes()
            self.write()
            self.equal_hashes()

    def readdress(self, program: str) -> None:
        addresses = ",".join(f"{node}={self._address(node)}" for node in NODES)
        run(program, "ctl", "readdress", "--to", addresses, *(self._folder / f"node-{node}" for node in NODES))

    @contextmanager
    def running(self, programs: list[str]) -> Iterator[None]:
        """The nodes are killed at the end, so they write no snapshot that would spare them the replay."""
        with ExitStack() as stack:
            self._nodes = []
            for node, program in zip(NODES, programs, strict=True):
                flags = ["--dir", self._folder / f"node-{node}", "--listen", self._address(node), "--election-ms", 2000]
                log = self._folder / f"{node}.log"
                self._nodes.append(stack.enter_context(daemon([program, "node", *flags], log, [self._port + node])))
            failure = "the nodes do not start"
            wait_until(lambda: all(self._page(node, "healthz") for node in NODES), failure, PATIENCE_SECONDS, 0.2)
            yield

    def write(self) -> None:
        for name, body in SCRIPTS.items():
            for number in range(1, NUMBERS + 1):
                call(self._port + 1 + 150, "EVAL", PROLOGUE + body + EPILOGUE, 1, f"{{{name}}}", number, NUMBERS)

    def equal_hashes(self) -> dict[int, str]:
        """Waits until all replicas of each shard are at one index, and returns the shards' hashes."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            states = [self._state(node) for node in NODES]
            indexes = [{shard: index for shard, (index, _) in state.items()} for state in states]
            if indexes[0] and all(other == indexes[0] for other in indexes):
                break
            if time.monotonic() > deadline:
                raise BenchError(f"the replicas do not reach the same index: {states}")
            time.sleep(0.3)
        if any(state != states[0] for state in states):
            raise BenchError(f"the hashes differ: {states}")
        # A replica that has diverged gets a copy of the state, and with it the right hash.
        for node in NODES:
            if not re.search(r"^kvorum_divergences_total 0$", self._page(node, "metrics"), re.MULTILINE):
                raise BenchError(f"node {node} has found a replica that differs")
        return {shard: digest for shard, (_, digest) in states[0].items()}

    def _state(self, node: int) -> dict[int, tuple[int, str]]:
        """The index and the hash of each shard; nothing while the node has entries to apply, or is not ready."""
        process = json.loads(self._page(node, "api/v1/status") or "{}")
        groups = process["status"]["groups"] if process.get("ready") else []
        level = process["status"]["level_max"] if groups else 0
        if any("loading" in group or group["applied"] != group["last"] or group["level"] != level for group in groups):
            return {}
        return {group["group"]: (group["applied"], group["state_hash"]) for group in groups}

    def _page(self, node: int, path: str) -> str:
        self._nodes[node - 1].require_running()
        try:
            return http(self._port + node + 200, f"/{path}")
        except OSError:
            return ""

    def _address(self, node: int, offset: int = 0) -> str:
        return address(self._port + node + offset)
