"""Makes random tables (make SEED ROWS), and compares the outputs out-0, out-1, ... with DuckDB's (check SQL...)."""

import csv
import json
import math
import random
import sys
from pathlib import Path

import duckdb

TYPES = {
    "id": "INT",
    "city": "VARCHAR",
    "customer": "INT",
    "day": "VARCHAR",
    "amount": "DECIMAL(38,3)",
    "note": "VARCHAR",
}
# Most bytes of a file lie inside quotes, and some of them look like rows.
PIECES = ["\n", "\n1,Oslo,2,2024-01-01,5,x\n", '"', '""', '",\n"', ",", ";", "\t", "a b", "é", "東京"]
SEPARATORS = ",;\t"


def random_row(number: int, rows: int) -> dict[str, object]:
    size = random.choice([100] * 20 + [10**12, 10**25])
    cells = {
        "city": random.choice(["Oslo", "Zürich", "a,b", 'the "old" town', "two\nlines", "007", "7"]),
        "customer": random.randrange(rows // 2),
        "day": f"2024-{random.randint(1, 12):02}-{random.randint(1, 28):02}",
        "amount": f"{random.randint(-size, size)}{random.choice(['', '.0', '.5', '.50', '.25', '.125'])}",
        "note": "Oslo" if number == 1 else "x" + "".join(random.choices(PIECES, k=random.randrange(15))) + "y",
    }
    return {"id": number} | {name: cell if random.random() > 0.1 else None for name, cell in cells.items()}


def make(folder: Path, rows: int, count: int) -> None:
    """Three files of CSV and one of JSON Lines. The first has the columns in the order of TYPES."""
    folder.mkdir()
    names = list(TYPES)
    for number, separator in enumerate(SEPARATORS):
        with open(folder / f"{number}.csv", "w", encoding="utf-8", newline="") as file:
            quoting = csv.QUOTE_ALL if random.random() < 0.3 else csv.QUOTE_MINIMAL
            end = random.choice(["\n", "\r\n"])
            writer = csv.DictWriter(file, names, delimiter=separator, quoting=quoting, lineterminator=end)
            writer.writeheader()
            writer.writerows(random_row(row, rows) for row in range(count))
        random.shuffle(names)
    (folder / "3.jsonl").write_text("".join(json.dumps(random_row(row, rows)) + "\n" for row in range(count)))


def check(queries: list[str]) -> None:
    dialect = "header=true, quote='\"', escape='\"'"
    for table in ("sales", "people"):
        files = [
            f"FROM read_csv('{table}/{number}.csv', {dialect}, delim='{separator}', types={TYPES})"
            for number, separator in enumerate(SEPARATORS)
        ]
        files.append(f"FROM read_json('{table}/3.jsonl', columns={TYPES})")
        duckdb.execute(f"CREATE TABLE {table} AS {' UNION ALL BY NAME '.join(files)}")
    for number, query in enumerate(queries):
        result = duckdb.sql(f"{query} ORDER BY ALL")
        columns = {f"c{at}": str(kind) for at, kind in enumerate(result.types)}
        expected = result.fetchall()
        parts = f"read_csv('out-{number}/part-*', {dialect}, auto_detect=false, columns={columns})"
        found = duckdb.sql(f"FROM {parts} ORDER BY ALL").fetchall()
        assert len(found) == len(expected) > 0, (query, len(found), len(expected))
        for ours, theirs in zip(found, expected):
            # DuckDB's averages are doubles.
            same = (math.isclose(a, b, rel_tol=1e-12) if isinstance(b, float) else a == b for a, b in zip(ours, theirs))
            assert all(same), (query, ours, theirs)


if sys.argv[1] == "make":
    seed, total = map(int, sys.argv[2:])
    random.seed(seed)
    make(Path("sales"), total, total)
    make(Path("people"), total, total // 5)
else:
    check(sys.argv[2:])
