"""A search over JSON documents in all shards. Another node sees each write at once."""

from cluster import cluster, connect
from redis.commands.search.field import NumericField, TagField, TextField
from redis.commands.search.index_definition import IndexDefinition, IndexType
from redis.commands.search.query import Query

PRODUCTS = [
    {"name": "running shoes", "colors": ["red", "white"], "price": 80},
    {"name": "shoes for long runs", "colors": ["red"], "price": 140},
    {"name": "dress shoes", "colors": ["black"], "price": 95},
]
FIELDS = [
    TextField("$.name", as_name="name"),
    TagField("$.colors[*]", as_name="color"),
    NumericField("$.price", as_name="price"),
]
QUERY = Query("run @color:{red} @price:[0 100]").sort_by("price").return_field("name")

with cluster("--shards", "3"):
    writer, shop = connect(1), connect(2).ft("shop")
    shop.create_index(FIELDS, definition=IndexDefinition(prefix=["product:"], index_type=IndexType.JSON))
    for number, product in enumerate(PRODUCTS):
        writer.json().set(f"product:{number}", "$", product)
    print("before the sale:", ", ".join(found.name for found in shop.search(QUERY).docs))
    writer.json().numincrby("product:1", "$.price", -70)
    print("during the sale:", ", ".join(found.name for found in shop.search(QUERY).docs))
