"""Embeds passages of books with all-MiniLM-L6-v2, and keeps the packages and the results under target/search."""

import hashlib
import importlib
import sys
import sysconfig
from functools import cache
from pathlib import Path
from typing import Any

from launcher import ROOT, progress
from processes import BenchError, run

FOLDER = ROOT / "target" / "search"
# pip compiles hnswlib for this processor, so it gets all vector instructions.
PACKAGES = ("numpy~=2.4", "onnxruntime~=1.32", "tokenizers~=1.0", "huggingface_hub~=2.9", "hnswlib==0.8.0")
MODEL, DIMENSIONS = "Xenova/all-MiniLM-L6-v2", 384
PASSAGE_WORDS, BATCH = 12, 64

# A numpy array with one vector or one query's results in each row. The type checker runs without numpy.
Matrix = Any


@cache
def install_packages(requirements: tuple[str, ...]) -> None:
    venv = FOLDER / "venv"
    progress(f"installing {', '.join(requirements)} in {venv}")
    packages = sysconfig.get_path("platlib", "venv", {"platbase": str(venv)})
    if not Path(packages, "pip").exists():
        run(sys.executable, "-m", "venv", "--clear", venv)
    run(venv / "bin" / "pip", "install", "--quiet", *requirements)
    sys.path.insert(0, packages)


def package(name: str, requirements: tuple[str, ...] = PACKAGES) -> Any:
    install_packages(requirements)
    return importlib.import_module(name)


def embed_books(folder: Path, vectors: int, queries: int, threads: int) -> tuple[Matrix, Matrix]:
    """Embeddings to index, in random order, and queries from the shortest book, which is left out of the former."""
    books = sorted((path.read_text("utf-8", "replace").split() for path in sorted(folder.glob("*.txt"))), key=len)
    if len(books) < 2:
        raise BenchError(f"{folder} needs at least two books as .txt files")
    indexed = cached_embeddings(passages([word for book in books[1:] for word in book], vectors), threads)
    package("numpy").random.default_rng(1).shuffle(indexed)
    return indexed, cached_embeddings(passages(books[0], queries), threads)


def passages(words: list[str], count: int) -> list[str]:
    """Evenly spread passages. 150,000 of them in half a million words overlap by two thirds."""
    starts = len(words) - PASSAGE_WORDS
    if starts < count:
        raise BenchError(f"{len(words)} words are too few for {count} passages")
    firsts = (number * starts // count for number in range(count))
    return [" ".join(words[first : first + PASSAGE_WORDS]) for first in firsts]


def cached_embeddings(texts: list[str], threads: int) -> Matrix:
    digest = hashlib.sha256("\n".join([MODEL, *texts]).encode()).hexdigest()
    path = FOLDER / f"{len(texts)}-{digest[:16]}.f32"
    if not path.exists():
        partial = path.with_suffix(".partial")
        embed(texts, threads).tofile(partial)
        partial.rename(path)
    return package("numpy").fromfile(path, "<f4").reshape(-1, DIMENSIONS)


def embed(texts: list[str], threads: int) -> Matrix:
    """The mean of each text's token vectors, scaled to length 1."""
    numpy, onnx, download = package("numpy"), package("onnxruntime"), package("huggingface_hub").hf_hub_download
    tokenizer = package("tokenizers").Tokenizer.from_file(download(MODEL, "tokenizer.json", cache_dir=FOLDER))
    tokenizer.padding = None
    settings = onnx.SessionOptions()
    settings.intra_op_num_threads = threads
    model = onnx.InferenceSession(download(MODEL, "onnx/model.onnx", cache_dir=FOLDER), settings)
    progress(f"embedding {len(texts):,} passages")
    encode = tokenizer.compile().encode
    tokens = [encode(text).ids for text in texts]
    vectors = numpy.empty((len(texts), DIMENSIONS), "<f4")
    # A batch of texts of equal length needs no padding.
    for length in {len(ids) for ids in tokens}:
        rows = [row for row, ids in enumerate(tokens) if len(ids) == length]
        for first in range(0, len(rows), BATCH):
            batch = rows[first : first + BATCH]
            ids = numpy.array([tokens[row] for row in batch], "int64")
            inputs = {"input_ids": ids, "attention_mask": numpy.ones_like(ids), "token_type_ids": numpy.zeros_like(ids)}
            vectors[batch] = model.run(None, inputs)[0].mean(axis=1)
    return vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)
