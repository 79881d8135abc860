"""Transfers between accounts in different shards, an accident, and a restore to the second before it."""

import json
import random
import time
from datetime import UTC, datetime
from pathlib import Path

from cluster import cluster, connect, ctl

ACCOUNTS = [f"account:{number}" for number in range(20)]
TRANSFER = """
if tonumber(redis.call('GET', KEYS[1])) >= tonumber(ARGV[1]) then
  redis.call('DECRBY', KEYS[1], ARGV[1])
  redis.call('INCRBY', KEYS[2], ARGV[1])
end"""


def wait_for_journal(backups: Path, moment: float) -> float:
    """Waits until the journal reaches beyond a moment, and returns how far."""
    while True:
        time.sleep(0.5)
        bases = json.loads(ctl("backup", "list", "--json", "--from", str(backups)))
        until_ms: int = max((base["journal"]["until_ms"] for base in bases if base.get("journal")), default=0)
        if until_ms > 1000 * moment:
            return until_ms / 1000


with cluster("--shards", "3", "--backup-to", "backups", "--journal-every", "1s") as folder:
    redis, backups = connect(), folder / "backups"
    backups.mkdir(exist_ok=True)
    redis.mset(dict.fromkeys(ACCOUNTS, 100))
    transfer = redis.register_script(TRANSFER)
    for _ in range(200):
        transfer(keys=random.sample(ACCOUNTS, 2), args=[random.randint(1, 50)])
    balances = redis.mget(ACCOUNTS)
    good = wait_for_journal(backups, time.time() + 1)
    wait_for_journal(backups, good + 1)

    redis.mset(dict.fromkeys(ACCOUNTS, 0))
    print("an accident has emptied all accounts")

    second = f"{datetime.fromtimestamp(good, UTC):%Y-%m-%d %H:%M:%S}"
    ctl("restore", "--from", str(backups), "--at", second, "--match", "account:*", "--replace")
    assert redis.mget(ACCOUNTS) == balances
    print(f"the accounts of {second} are back, with a total of {sum(map(int, balances))}")
