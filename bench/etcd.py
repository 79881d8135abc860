"""Three etcd nodes for bench/compare, which wrk loads through their HTTP interface."""

import base64
import json
import string
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from generators import Case
from processes import BenchError, daemon, run, temporary_directory, wait_until
from servers import address, http

NODES = (1, 2, 3)
PEER = 10


class Etcd(NamedTuple):
    leader_port: int
    directory: Path

    def rate(self, case: Case, seconds: float, keys: int, value_bytes: int) -> float:
        script = self.directory / "load.lua"
        script.write_text(wrk_script(case, keys, value_bytes))
        output = run(
            "wrk", "-t1", f"-c{case.clients}", f"-d{max(1, int(seconds))}s", "-s", script, url(self.leader_port)
        )
        if "Non-2xx" in output:
            raise BenchError(f"etcd refused requests: {output}")
        return float(output.split("Requests/sec:")[1].split()[0])


@contextmanager
def etcd_cluster(port: int, parent: str | None) -> Iterator[Etcd]:
    peers = ",".join(f"n{node}={url(port + PEER + node)}" for node in NODES)
    with temporary_directory(parent) as directory, ExitStack() as stack:
        for node in NODES:
            client, peer = port + node, port + PEER + node
            command = ["etcd", "--name", f"n{node}", "--data-dir", directory / str(node), "--initial-cluster", peers]
            command += ["--listen-client-urls", url(client), "--advertise-client-urls", url(client)]
            command += ["--listen-peer-urls", url(peer), "--initial-advertise-peer-urls", url(peer)]
            command += ["--log-level", "error", "--quota-backend-bytes", 8 << 30]
            stack.enter_context(daemon(command, directory / f"{node}.log", [client, peer]))
        clients = [port + node for node in NODES]
        wait_until(lambda: any(map(is_leader, clients)), "etcd has no leader")
        yield Etcd(next(filter(is_leader, clients)), directory)


def url(port: int) -> str:
    return f"http://{address(port)}"


def is_leader(port: int) -> bool:
    with suppress(OSError):
        status = json.loads(http(port, "/v3/maintenance/status", b"{}"))
        return bool(status.get("leader") == status["header"]["member_id"])
    return False


def wrk_script(case: Case, keys: int, value_bytes: int) -> str:
    value = base64.b64encode(b"x" * value_bytes).decode()
    verb, extra = ("put", f', "value": "{value}"') if case.command == "SET" else ("range", "")
    alphabet = string.ascii_uppercase + string.ascii_lowercase + string.digits + "+/"
    # The key is "key:" and 11 digits: 15 bytes, which need no padding in base 64.
    return f"""
local letters = "{alphabet}"
local function encode(text)
  local out = {{}}
  for i = 1, #text, 3 do
    local a, b, c = text:byte(i, i + 2)
    local n = a * 65536 + b * 256 + c
    for shift = 18, 0, -6 do
      local at = math.floor(n / 2 ^ shift) % 64 + 1
      out[#out + 1] = letters:sub(at, at)
    end
  end
  return table.concat(out)
end
request = function()
  local key = encode(string.format("key:%011d", math.random(0, {keys} - 1)))
  return wrk.format("POST", "/v3/kv/{verb}", nil, '{{"key": "' .. key .. '"{extra}}}')
end
"""
