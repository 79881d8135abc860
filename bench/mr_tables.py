"""The table of `bench/mr --only groups`, and the scripts with which DuckDB and Polars sum it up by group.

Both read the amounts as doubles, as they do by default; kvorum's sums are exact. Results are compared to the cent.
"""

import os
import subprocess
import sys
from pathlib import Path

from launcher import ROOT, progress
from processes import BenchError

# Each kind of work, and the column that it groups by.
COLUMNS = {"300 groups": "city", "5 million groups": "customer"}
ROW_BYTES = 50
GENERATE = """
import duckdb, sys
path, rows, seed = sys.argv[1:]
duckdb.execute("SET enable_progress_bar = false")
duckdb.execute(f"CREATE MACRO draw(row, part, n) AS (hash(row * 8 + part + ({seed}::BIGINT << 40)) % n)::INT")
duckdb.execute(f'''COPY (SELECT id, DATE '2020-01-01' + draw(id, 0, 1500) AS date,
    ['Ash', 'Linden', 'Port Maple', 'Oakbridge', 'New Willow'][draw(id, 1, 5) + 1] || ' ' || draw(id, 2, 60) AS city,
    'c' || draw(id, 3, 5000000) AS customer, 1 + draw(id, 4, 20) AS quantity, draw(id, 5, 100000) * 0.01 AS amount
    FROM range({rows}) AS rows(id)) TO '{path}' (FORMAT csv)''')
"""
DUCKDB = """
import duckdb, json, sys, time
table, column, out, threads = sys.argv[1:]
database = duckdb.connect(config={"threads": int(threads)})
database.execute("SET enable_progress_bar = false")
begin = time.monotonic()
database.execute(f"COPY (SELECT {column}, sum(amount) FROM read_csv('{table}') GROUP BY 1) TO '{out}' (FORMAT csv)")
print(json.dumps(time.monotonic() - begin))
"""
POLARS = """
import json, sys, time
import polars as pl
table, column, out, threads = sys.argv[1:]
begin = time.monotonic()
pl.scan_csv(table).group_by(column).agg(pl.col('amount').sum()).sink_csv(out)
print(json.dumps(time.monotonic() - begin))
"""
DIGEST = """
import duckdb, sys
duckdb.execute("SET enable_progress_bar = false")
print(duckdb.execute('''SELECT count(*), sum(hash(key || ' ' || round(total * 100)::BIGINT))
    FROM read_csv(?, header=true, columns={'key': 'VARCHAR', 'total': 'DOUBLE'})''', sys.argv[1:]).fetchone())
"""


def run(libraries: str, script: str, *arguments: object) -> str:
    command = [sys.executable, "-c", script, *map(str, arguments)]
    return subprocess.check_output(command, env=dict(os.environ, PYTHONPATH=libraries), text=True).strip()


def table(libraries: str, megabytes: int, seed: int) -> str:
    """A CSV file of sales in random order. It is made once, and read into the page cache."""
    path = os.path.join(ROOT, "target", "bench", f"sales-{megabytes}-{seed}.csv")
    if not os.path.exists(path):
        progress(f"making {path}")
        run(libraries, GENERATE, path + ".partial", megabytes * 1_000_000 // ROW_BYTES, seed)
        os.rename(path + ".partial", path)
    subprocess.run(["cat", path], stdout=subprocess.DEVNULL, check=True)
    return path


def compare(libraries: str, folder: Path, who: str) -> None:
    ours, theirs = (run(libraries, DIGEST, folder / name) for name in ("out/part-*", "printed"))
    if ours != theirs:
        raise BenchError(f"the number of groups and their checksum are {ours} for kvorum, but {theirs} for {who}")
