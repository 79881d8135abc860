"""The loads of bench/machines. A request is one command, or one transaction from MULTI to EXEC."""

from dataclasses import dataclass

from everyday_loads import ADD_JOB, BY_NAME, Load, Repeated, transaction_lines
from generators import Exchange

# Waits without a time limit for the disks of the primary and one replica. The reply is an array of two counts.
WAITAOF, WAITAOF_LINES = ["WAITAOF", 1, 1, 0], 3
# A string takes two lines: its length and its bytes.
STRING_LINES = 2


@dataclass(frozen=True)
class Mix:
    """What each client sends in one write, again and again."""

    title: str
    # The load of bench/everyday that needs the same data.
    like: Load
    exchange: Exchange
    requests: int
    writes: bool = True

    def with_waitaof(self) -> Exchange:
        """Reads have nothing to wait for. WAITAOF does not count as a request."""
        if not self.writes:
            return self.exchange
        return Exchange([*self.exchange.commands, WAITAOF], self.exchange.reply_lines + WAITAOF_LINES)


def command_of(name: str) -> list[object]:
    traffic = BY_NAME[name].traffic
    assert isinstance(traffic, Repeated), name
    return traffic.command


def repeated(title: str, name: str, pipeline: int = 1, lines_each: int = 1, writes: bool = True) -> Mix:
    """The command of an everyday load."""
    return Mix(title, BY_NAME[name], Exchange([command_of(name)] * pipeline, lines_each * pipeline), pipeline, writes)


MIXES = {
    "get": repeated("GET", "get-c50", lines_each=STRING_LINES, writes=False),
    "set": repeated("SET", "set-c50"),
    "get-p16": repeated("GET, P16", "get-p16", 16, STRING_LINES, writes=False),
    "set-p16": repeated("SET, P16", "set-p16", 16),
    "mget": repeated("MGET of 10", "mget-10", lines_each=1 + 10 * STRING_LINES, writes=False),
    "mset": repeated("MSET of 10", "mset"),
    "pipeline": Mix(
        "pipeline of 9 GETs and a SET",
        BY_NAME["get-c50"],
        Exchange([*[command_of("get-c50")] * 9, command_of("set-c50")], 9 * STRING_LINES + 1),
        requests=10,
    ),
    "limiter": repeated("rate limiter script", "limiter"),
    "zadd": repeated("ZADD in one key, P16", "large-zadd", 16),
    "multi": Mix(
        "MULTI (HSET, SADD, RPUSH)",
        BY_NAME["multi-job"],
        Exchange([["MULTI"], *ADD_JOB, ["EXEC"]], transaction_lines(len(ADD_JOB))),
        requests=1,
    ),
}
