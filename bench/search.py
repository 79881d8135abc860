"""Measures search on one node with one shard. The parts, which --only chooses from, and their goals:

  selective  a query by tag and range takes under 1 ms, and at most twice its time among a tenth of the documents
  text       ranking, sorting and grouping take at most twice Tantivy's time in the geometric mean, none longer than
             SQLite's FTS5, and the index takes no more memory than that of --baseline
  vectors    HNSW has a recall of 0.95 for the best ten, at 0.7 of hnswlib's rate; also filtered, and after replacements
  build      building an index at most doubles the p99 of other clients: build-selective and build-hnsw

The vectors are embeddings of overlapping passages from a folder of books. The first run installs Python packages and
the model in target/search, which needs the network and a C++ compiler, and keeps the embeddings there.
"""

import random
import re
import time
from argparse import Namespace
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path
from statistics import median

from alternation import alternate
from background import in_background, load_during, p99_by_second
from generators import kvorum_bench
from launcher import add_only, add_seconds, count, duration, new_parser, progress
from processes import BenchError, require
from search_client import INDEX, SearchClient, command, one_node, write_document
from search_embeddings import embed_books
from search_text import measure_text
from search_vectors import GROUPS, VECTOR_SCHEMA, K, measure_vectors, write_vectors
from summary import number, print_header, print_row, ratios, with_quartiles, with_range

# The tag keeps 1 % of the documents, and the range keeps 1000, so ten match at any size.
TAGS, RANGE = 100, 1000
SELECTIVE_SCHEMA = ("category", "TAG", "price", "NUMERIC")
LOAD_KEYS, IDLE_SECONDS = 10_000, 5


def main() -> None:
    options = parse_options()
    require(options.binary)
    embeddings = cache(partial(embed_books, options.books, options.vectors * 3 // 2, options.queries, options.threads))
    parts: dict[str, Callable[[], None]] = {
        "selective": lambda: measure_selective(options),
        "text": lambda: measure_text(options),
        "vectors": lambda: measure_vectors(options, *embeddings()),
        "build-selective": lambda: measure_build(
            options, "tags and numbers", SELECTIVE_SCHEMA, partial(write_products, documents=options.documents)
        ),
        "build-hnsw": lambda: measure_build(
            options, "HNSW", VECTOR_SCHEMA, partial(write_vectors, vectors=embeddings()[0][: options.vectors])
        ),
    }
    chosen = [measure for name, measure in parts.items() if re.match(options.only, name)]
    if not chosen:
        raise BenchError(f"--only matches none of {', '.join(parts)}")
    for measure in chosen:
        measure()


def parse_options() -> Namespace:
    parser = new_parser(__doc__, rounds=5)
    add_only(parser)
    add_seconds(parser, 2, duration)
    parser.add_argument("binary")
    parser.add_argument("books", type=Path, help="a folder of .txt files; the shortest gives the queries")
    parser.add_argument("--documents", type=count, default=1_000_000, help="documents with a tag and a number")
    parser.add_argument("--texts", type=count, default=200_000, help="short texts; a tenth as many are long")
    parser.add_argument("--baseline", metavar="BINARY", help="another kvorum, for the size of its index of the texts")
    parser.add_argument("--vectors", type=count, default=100_000, help="indexed vectors; half as many replace them")
    parser.add_argument("--queries", type=count, default=300, help="distinct queries for neighbours")
    parser.add_argument("--threads", type=count, default=0, help="threads that embed (default: one for each core)")
    parser.add_argument("--rate", type=count, default=2000, help="requests a second of the clients beside a build")
    options = parser.parse_args()
    if options.documents < 10 * RANGE or options.vectors < K * GROUPS:
        parser.error(f"at least {10 * RANGE} documents and {K * GROUPS} vectors are needed")
    return options


def write_products(client: SearchClient, documents: int) -> None:
    """Each price occurs once, in random order, so that a range is not a run of neighbouring documents."""
    progress(f"writing {documents:,} documents")
    prices = enumerate(random.Random(1).sample(range(documents), documents))
    client.pipe(write_document(document, "category", f"c{price % TAGS}", "price", price) for document, price in prices)


def measure_selective(options: Namespace) -> None:
    with ExitStack() as stack:
        sides = {}
        for node_number, documents in enumerate((options.documents // 10, options.documents)):
            _, client = stack.enter_context(one_node(options, node_number))
            write_products(client, documents)
            client.build_index(documents, *SELECTIVE_SCHEMA)
            sides[f"among {documents:,}"] = partial(query_ms, client, documents, random.Random(1), options.seconds)
        small, large = alternate(sides, options.rounds).values()
    print_header("median in ms", *sides, "ratio")
    print_row("query by tag and range", with_range(small), with_range(large), with_quartiles(ratios(large, small)))
    print()


def query_ms(client: SearchClient, documents: int, rng: random.Random, seconds: float) -> float:
    """The median round trip of a query that returns its documents."""
    times, deadline = [], time.monotonic() + seconds
    while time.monotonic() < deadline:
        low = rng.randint(0, documents - RANGE)
        query = f"@category:{{c{rng.randrange(TAGS)}}} @price:[{low} ({low + RANGE}]"
        request, begin = command("FT.SEARCH", INDEX, query, "DIALECT", 2), time.monotonic()
        matches = client.ask(request)[0]
        times.append(time.monotonic() - begin)
        if matches != RANGE // TAGS:
            raise BenchError(f"{query} matched {matches} documents instead of {RANGE // TAGS}")
    return 1000 * median(times)


def measure_build(
    options: Namespace, title: str, schema: Sequence[object], write: Callable[[SearchClient], None]
) -> None:
    """Compares each second's p99 during a build with those before and after it, under a load on other keys."""
    with one_node(options) as (node, client):
        write(client)
        documents = int(client.call("DBSIZE"))
        load = [*node.cluster_client_flags(), "--keys", LOAD_KEYS, "--rate", options.rate]
        # The node also gets time to finish the work that the writes left.
        kvorum_bench(options.binary, *load, "--fill", "--seconds", IDLE_SECONDS)
        idle = p99_by_second(kvorum_bench(options.binary, *load, "--seconds", IDLE_SECONDS))
        building = in_background(lambda: client.build_index(documents, *schema))
        runs = load_during(building, options.binary, *load, "--seconds", 2)
        seconds = building.result()
        idle += p99_by_second(kvorum_bench(options.binary, *load, "--seconds", IDLE_SECONDS))
    if errors := [error for run in runs for error in run["errors"]]:
        raise BenchError(f"the load got errors during the build: {errors}")
    busy = [p99 for run in runs for p99 in p99_by_second(run)][: max(1, int(seconds))]
    print_header("build", "seconds", "p99 in ms without it", "during it", "ratio")
    print_row(title, number(seconds), with_range(idle), with_range(busy), number(median(busy) / median(idle)))
    print()
