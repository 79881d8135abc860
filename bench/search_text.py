"""Ranked text search, sorting and grouping, beside Tantivy and SQLite's FTS5 in the benchmark's process.

A text is a run of sentences that are drawn from the books. Each engine finds the best ten without loading them.
kvorum and Tantivy also count all matches; FTS5 does not. Tantivy gives fuzzy matches no score, and FTS5 has none.
"""

import random
import re
import sqlite3
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import geometric_mean, median
from tempfile import TemporaryDirectory
from typing import Any

from alternation import alternate
from host import processor_seconds, resident_bytes
from launcher import progress
from processes import BenchError
from search_client import INDEX, SearchClient, command, one_node, write_document
from search_embeddings import package
from summary import megabytes, number, print_header, print_row, ratios, with_quartiles

SCHEMA = ("text", "TEXT", "category", "TAG", "SORTABLE", "price", "NUMERIC", "SORTABLE")
# The average words of a text, and the share of --texts that have this size.
SIZES = ((56, 1), (506, 10))
CATEGORIES, BEST, QUERIES = 100, 10, 5
# Those of kvorum.
STOPWORDS = re.findall(
    r"\w+",
    "a an and are as at be but by for if in into is it no not of on or such that the their then there these they this "
    "to was will with",
)
WORD, ANY, PHRASE, FUZZY, SORT, GROUP = (
    "a common word",
    "five words with OR",
    "a phrase",
    "fuzzy",
    "`*` with SORTBY",
    "GROUPBY with AVG",
)

# A text, its category and its price.
Document = tuple[str, str, int]
# Runs one query, and returns the number of matches or groups.
Query = Callable[[], int]


@dataclass(frozen=True)
class Engine:
    # Makes a query of a kind from its words; None if the engine has no such queries.
    prepare: Callable[[str, Sequence[str]], Query | None]
    # The processor time so far, in seconds.
    clock: Callable[[], float] = time.process_time


def measure_text(options: Namespace) -> None:
    sentences = read_sentences(options.books)
    queries, to_tantivy = choose_queries(sentences), []
    for words, share in SIZES:
        documents = make_documents(sentences, max(CATEGORIES * BEST, options.texts // share), words)
        title = f"{len(documents):,} texts of {words} words"
        print_header(title, "index in MB", "resident MB of the node", "processor seconds to build")
        if options.baseline:
            with kvorum(Namespace(**{**vars(options), "binary": options.baseline}), documents, "baseline"):
                pass
        with (
            kvorum(options, documents, "kvorum") as own,
            tantivy(documents, options.dir) as other,
            fts5(documents) as sqlite,
        ):
            print()
            print_header("processor ms", "matches", "kvorum", "Tantivy", "SQLite", "kvorum / Tantivy")
            engines = {"kvorum": own, "Tantivy": other, "SQLite": sqlite}
            for kind, texts in queries.items():
                if share == 1 or kind not in (SORT, GROUP):
                    to_tantivy.append(measure_row(options, engines, kind, texts))
        print()
    print(f"kvorum takes {number(geometric_mean(to_tantivy))} times Tantivy's time in the geometric mean.\n")


def measure_row(options: Namespace, engines: dict[str, Engine], kind: str, texts: list[list[str]]) -> float:
    """Prints the times of one kind of query, and returns the ratio of kvorum's to Tantivy's."""
    sides, matches = {}, {}
    for name, engine in engines.items():
        if queries := [query for words in texts if (query := engine.prepare(kind, words))]:
            matches[name] = sum(query() for query in queries) / len(queries)
            sides[name] = partial(query_ms, queries, engine.clock, options.seconds)
    # The engines differ a little: a phrase of kvorum's may span a stop word.
    if not 0.8 * matches["Tantivy"] <= matches["kvorum"] <= 1.25 * matches["Tantivy"]:
        raise BenchError(f"{kind}: kvorum has {matches['kvorum']} matches, and Tantivy {matches['Tantivy']}")
    times = alternate(sides, options.rounds)
    cells = [number(median(times[name])) if name in times else "" for name in engines]
    to_tantivy = ratios(times["kvorum"], times["Tantivy"])
    print_row(kind, f"{matches['kvorum']:,.0f}", *cells, with_quartiles(to_tantivy))
    return median(to_tantivy)


def query_ms(queries: Sequence[Query], clock: Callable[[], float], seconds: float) -> float:
    begin, deadline, done = clock(), time.monotonic() + seconds, 0
    while not done or time.monotonic() < deadline:
        for query in queries:
            query()
        done += len(queries)
    return 1000 * (clock() - begin) / done


def read_sentences(folder: Path) -> list[list[str]]:
    """The words of each sentence. Only letters stay, so that all engines see the same words."""
    text = " ".join(path.read_text("utf-8", "replace") for path in sorted(folder.glob("*.txt")))
    sentences = [words for part in re.split("[.!?]", text.lower()) if (words := re.findall("[a-z]+", part))]
    if len(sentences) < 1000:
        raise BenchError(f"{folder} needs at least 1000 sentences in .txt files")
    return sentences


def make_documents(sentences: list[list[str]], count: int, average_words: int) -> list[Document]:
    rng, documents = random.Random(1), []
    for _ in range(count):
        length = rng.randint(average_words // 2, average_words * 3 // 2)
        words: list[str] = []
        while len(words) < length:
            words += rng.choice(sentences)
        documents.append((" ".join(words[:length]), f"c{rng.randrange(CATEGORIES)}", rng.randrange(1_000_000)))
    return documents


def choose_queries(sentences: list[list[str]]) -> dict[str, list[list[str]]]:
    """The most frequent words and pairs of words, and long words with one wrong letter."""
    counts = Counter(word for words in sentences for word in words if word not in STOPWORDS)
    common = [word for word, _ in counts.most_common() if len(word) > 3]
    pairs = Counter(pair for words in sentences for pair in pairwise(words) if pair[0] in counts and pair[1] in counts)
    phrases = [list(pair) for pair, _ in pairs.most_common() if min(map(len, pair)) > 1]
    return {
        WORD: [[word] for word in common[:QUERIES]],
        ANY: [common[first : 5 * QUERIES : QUERIES] for first in range(QUERIES)],
        PHRASE: phrases[:QUERIES],
        FUZZY: [[f"{word[:3]}x{word[4:]}"] for word in common if len(word) > 6][:QUERIES],
        SORT: [[]],
        GROUP: [[]],
    }


@contextmanager
def kvorum(options: Namespace, documents: list[Document], title: str) -> Iterator[Engine]:
    """Also prints the row with the size of the index."""
    with one_node(options) as (node, client):
        progress(f"indexing with {options.binary}")
        client.pipe(
            write_document(key, "text", text, "category", category, "price", price)
            for key, (text, category, price) in enumerate(documents)
        )
        processes = node.process.pids()
        clock = partial(processor_seconds, processes)
        begin = clock()
        client.build_index(len(documents), *SCHEMA)
        seconds, resident = clock() - begin, sum(map(resident_bytes, processes))
        print_row(title, megabytes(client.index_bytes()), megabytes(resident), number(seconds))
        yield Engine(partial(kvorum_query, client), clock)


def kvorum_query(client: SearchClient, kind: str, words: Sequence[str]) -> Query:
    text = {WORD: "{}", ANY: "|".join(words), PHRASE: '"{} {}"', FUZZY: "%{}%"}.get(kind, "*").format(*words)
    if kind == GROUP:
        reducers = ("REDUCE", "COUNT", 0, "REDUCE", "AVG", 1, "@price")
        request = command("FT.AGGREGATE", INDEX, text, "GROUPBY", 1, "@category", *reducers)
    else:
        order = ("SORTBY", "price", "DESC") if kind == SORT else ("WITHSCORES",)
        request = command("FT.SEARCH", INDEX, text, "NOCONTENT", *order, "LIMIT", 0, BEST, "DIALECT", 2)
    return lambda: int(client.ask(request)[0])


@contextmanager
def tantivy(documents: list[Document], directory: str | None) -> Iterator[Engine]:
    """Words are sought by their stems, and phrases and fuzzy words as they are written, as in kvorum."""
    library = package("tantivy", ("tantivy~=0.27",))
    progress("indexing with Tantivy")
    builder = library.SchemaBuilder()
    builder.add_text_field("stems", tokenizer_name="stems")
    builder.add_text_field("words", tokenizer_name="words")
    builder.add_text_field("category", tokenizer_name="raw", fast=True)
    builder.add_integer_field("price", fast=True)
    with TemporaryDirectory(dir=directory) as folder:
        index = library.Index(builder.build(), folder)
        for name, filters in (("words", []), ("stems", [library.Filter.stemmer("english")])):
            analyzer = library.TextAnalyzerBuilder(library.Tokenizer.simple())
            for step in (library.Filter.custom_stopword(STOPWORDS), *filters):
                analyzer = analyzer.filter(step)
            index.register_tokenizer(name, analyzer.build())
        # One thread with room for all documents makes one segment, which is the fastest to search.
        writer = index.writer(heap_size=1_000_000_000, num_threads=1)
        for text, category, price in documents:
            writer.add_document(library.Document(stems=text, words=text, category=category, price=price))
        writer.commit()
        writer.wait_merging_threads()
        index.reload()
        yield Engine(partial(tantivy_query, library, index))


def tantivy_query(library: Any, index: Any, kind: str, words: Sequence[str]) -> Query:
    searcher, query = index.searcher(), library.Query.all_query()
    if kind == GROUP:
        average = {"average": {"avg": {"field": "price"}}}
        groups = {"groups": {"terms": {"field": "category", "size": CATEGORIES}, "aggs": average}}
        return lambda: len(searcher.aggregate(query, groups)["groups"]["buckets"])
    if kind == PHRASE:
        query = library.Query.phrase_query(index.schema, "words", words)
    elif kind == FUZZY:
        query = library.Query.fuzzy_term_query(index.schema, "words", words[0], transposition_cost_one=False)
    elif kind != SORT:
        query = index.parse_query(" OR ".join(words), ["stems"])
    return lambda: int(searcher.search(query, BEST, order_by_field="price" if kind == SORT else None).count)


@contextmanager
def fts5(documents: list[Document]) -> Iterator[Engine]:
    """Categories and prices are in a plain table without an index, which is SQLite's nearest to a column."""
    progress("indexing with FTS5")
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE VIRTUAL TABLE texts USING fts5(text, tokenize = porter, content = '')")
        database.executemany("INSERT INTO texts VALUES (?)", (document[:1] for document in documents))
        database.execute("INSERT INTO texts(texts) VALUES ('optimize')")
        database.execute("CREATE TABLE products (category TEXT, price INTEGER)")
        database.executemany("INSERT INTO products VALUES (?, ?)", (document[1:] for document in documents))
        database.commit()
        yield Engine(partial(fts5_query, database))


def fts5_query(database: sqlite3.Connection, kind: str, words: Sequence[str]) -> Query | None:
    match = f'"{" ".join(words)}"' if kind == PHRASE else " OR ".join(words)
    statement = {
        SORT: f"SELECT rowid FROM products ORDER BY price DESC LIMIT {BEST}",
        GROUP: "SELECT category, count(*), avg(price) FROM products GROUP BY category",
    }.get(kind, f"SELECT rowid, rank FROM texts('{match}') ORDER BY rank LIMIT {BEST}")
    return None if kind == FUZZY else lambda: len(database.execute(statement).fetchall())
