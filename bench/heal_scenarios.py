"""The scenarios of bench/heal: each disturbs a cluster under load, and waits until the cluster is whole again."""

import signal
import time
from argparse import Namespace
from collections.abc import Callable
from contextlib import suppress

from heal_health import Observation
from heal_nodes import Node, Nodes
from heal_report import Result
from heal_writer import Dataset, Writer
from launcher import progress
from processes import BenchError

# A replica is up to date if it has applied what was committed one poll earlier.
POLL_SECONDS = 0.5
PROGRESS_SECONDS = 5
WARM_UP_SECONDS = 3
# The shard manager looks settled between two steps of a change, so a healed cluster must stay so for this long.
STABLE_SECONDS = 3
COMPARE_SECONDS_MAX = 60


class TimedOut(BenchError):
    """A wait reached its deadline. The message names the last obstacle."""


class Waiter:
    """Waits for conditions until one deadline, and shows what stands in their way."""

    def __init__(self, cluster: Nodes, seconds: float, figures: Callable[[], str] = str) -> None:
        self._cluster, self._figures = cluster, figures
        self._began = self._reported = time.monotonic()
        self._deadline = self._began + seconds

    def until(self, obstacle: Callable[[], str | None]) -> None:
        while True:
            try:
                reason = obstacle()
            except OSError as error:
                reason = f"a node does not answer: {error}"
            if reason is None:
                return
            now = time.monotonic()
            if now > self._deadline:
                raise TimedOut(reason)
            if now - self._reported >= PROGRESS_SECONDS:
                self._reported = now
                with suppress(OSError):
                    reason += self._figures()
                progress(f"  {now - self._began:3.0f} s: {reason}")
            time.sleep(POLL_SECONDS)

    def until_whole(self, stable_seconds: float = 0) -> float:
        """Returns the moment from which the cluster was whole."""
        commits: dict[int, int] | None = None
        whole_since: float | None = None

        def obstacle() -> str | None:
            nonlocal commits, whole_since
            # An observation that fails leaves both empty, so that old indexes cannot pass for recent ones.
            wanted, since, commits, whole_since = commits, whole_since, None, None
            seen = observe(self._cluster)
            if reason := "the first poll" if wanted is None else seen.obstacle(wanted):
                commits = seen.commits()
                return reason
            commits, whole_since = wanted, since or time.monotonic()
            return None if time.monotonic() - whole_since >= stable_seconds else "whole; watching whether that lasts"

        self.until(obstacle)
        assert whole_since is not None
        return whole_since


class Trial:
    """One run of a scenario. The writer begins at the first of `nodes`, and the last leads the fewest shards."""

    def __init__(self, cluster: Nodes, nodes: list[Node], writer: Writer, options: Namespace) -> None:
        self.cluster, self.nodes, self.writer, self.options = cluster, nodes, writer, options
        self.new_node: Node | None = None
        self.start_clock()

    def start_clock(self) -> None:
        """The time until healed, and its limit, count from here."""
        self.began = time.monotonic()
        self.wait = Waiter(self.cluster, self.options.timeout, self._figures)

    def join(self, port: int) -> None:
        self.new_node = node = self.cluster.join(port)
        self.wait.until(lambda: None if node.status()["status"] else "the new node has not joined")

    def _figures(self) -> str:
        received = " / ".join(f"{node.usage().received_bytes / 1e6:,.0f}" for node in self.cluster.nodes)
        written, errors = self.writer.written_bytes / 1e6, self.writer.errors.copy().total()
        return f" (received {received} MB, written {written:,.0f} MB, {errors} errors)"


def freeze(trial: Trial) -> float:
    node = trial.nodes[-1]
    progress(f"  node {node.id()} freezes for {trial.options.freeze_seconds:g} s")
    node.send_signal(signal.SIGSTOP)
    time.sleep(trial.options.freeze_seconds)
    node.send_signal(signal.SIGCONT)
    trial.start_clock()
    return trial.wait.until_whole(STABLE_SECONDS)


def restart(trial: Trial) -> float:
    has_can_stop = "can-stop" in trial.cluster.ctl("nodes", "--help")
    if not has_can_stop:
        progress("  this binary lacks `ctl nodes can-stop`: each restart waits for a whole cluster instead")
    for node, number in [(node, node.id()) for node in reversed(trial.nodes)]:
        if has_can_stop:
            wait_until_can_stop(trial, number)
        else:
            trial.wait.until_whole()
        if trial.writer.port == node.one_redis_port:
            trial.writer.move_to(trial.nodes[-1].one_redis_port)
        progress(f"  node {number} restarts")
        node.stop()
        node.start()
    return trial.wait.until_whole(STABLE_SECONDS)


def wait_until_can_stop(trial: Trial, number: int) -> None:
    def obstacle() -> str | None:
        try:
            trial.cluster.ctl("nodes", "can-stop", number)
        except BenchError as refusal:
            # The status reports a node that has died, which `ctl` would only call unreachable.
            observe(trial.cluster)
            return " ".join(str(refusal).split(": ", 1)[-1].split())
        return None

    trial.wait.until(obstacle)


def replace(trial: Trial) -> float:
    """The steps of "Replace or remove a node" in docs/operate/nodes.md, for a node that is dead."""
    cluster, old = trial.cluster, trial.nodes[-1]
    number = old.id()
    progress(f"  node {number} dies and loses its disk")
    cluster.destroy(old)
    trial.start_clock()
    trial.join(old.port)
    cluster.ctl("nodes", "drain", number)

    def obstacle() -> str | None:
        replicas = next(node["replicas"] for node in observe(cluster).layout["nodes"] if node["node"] == number)
        return f"node {number} is not drained yet, with {replicas} replicas left" if replicas else None

    trial.wait.until(obstacle)
    cluster.ctl("nodes", "remove", number)
    return trial.wait.until_whole(STABLE_SECONDS)


def add(trial: Trial) -> float:
    """A node without a replica of a shard is not ready, so the cluster is whole only once the new node has one."""
    trial.join(max(node.port for node in trial.nodes) + 1)
    return trial.wait.until_whole(STABLE_SECONDS)


# Each returns the moment from which the cluster was whole again.
SCENARIOS: dict[str, Callable[[Trial], float]] = {one.__name__: one for one in (freeze, restart, replace, add)}


def run_scenario(name: str, cluster: Nodes, dataset: Dataset, options: Namespace) -> Result:
    nodes = sorted(cluster.nodes, key=shards_led, reverse=True)
    data_bytes = sum(group["logical_bytes"] for group in nodes[0].status()["status"]["groups"])
    healed_seconds, obstacle = None, None
    with Writer(nodes[0].one_redis_port, dataset, options.rate * 1e6, options.clients) as writer:
        time.sleep(WARM_UP_SECONDS)
        for node in nodes:
            node.reset_usage()
        began, written_before = time.monotonic(), writer.written_bytes
        trial = Trial(cluster, nodes, writer, options)
        try:
            healed_seconds = SCENARIOS[name](trial) - trial.began
        except TimedOut as error:
            obstacle = str(error)
        usage = {node.port: node.usage() for node in cluster.nodes}
        seconds, written_bytes = time.monotonic() - began, writer.written_bytes - written_before
    p99_ms_median, p99_ms_worst = writer.p99_ms(began)
    return Result(
        scenario=name,
        data_bytes=data_bytes,
        healed_seconds=healed_seconds,
        obstacle=obstacle,
        usage_by_port=usage,
        new_node_port=trial.new_node.port if trial.new_node else None,
        written_bytes=written_bytes,
        bytes_per_second=written_bytes / seconds,
        bytes_per_second_wanted=options.rate * 1e6,
        errors=dict(writer.errors),
        p99_ms_median=p99_ms_median,
        p99_ms_worst=p99_ms_worst,
        hashes=compare_hashes(cluster, min(options.timeout, COMPARE_SECONDS_MAX)),
    )


def wait_until_healthy(cluster: Nodes, seconds: float) -> None:
    try:
        Waiter(cluster, seconds).until_whole()
    except TimedOut as error:
        raise BenchError(f"even without writes the cluster is not whole after {seconds:g} s: {error}") from None


def compare_hashes(cluster: Nodes, seconds: float) -> str:
    """Needs a cluster without writes: only there do all replicas of a group show the same applied index."""
    verdicts: dict[int, bool] = {}

    def obstacle() -> str | None:
        seen = observe(cluster)
        for group, is_equal in seen.hashes_are_equal().items():
            verdicts[group] = is_equal and verdicts.get(group, True)
        waiting = sorted(seen.members().keys() - verdicts.keys())
        return f"the groups {waiting} have not reached equal indexes" if waiting else None

    try:
        Waiter(cluster, seconds).until(obstacle)
    except TimedOut:
        return "not comparable" if all(verdicts.values()) else "different"
    return "equal" if all(verdicts.values()) else "different"


def observe(cluster: Nodes) -> Observation:
    processes = [node.status() for node in cluster.nodes]
    return Observation(cluster.layout(), processes)


def shards_led(node: Node) -> int:
    return sum(group["role"] == "leader" for group in node.status()["status"]["groups"])
