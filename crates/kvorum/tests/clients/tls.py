"""redis-py with TLS. Arguments: the folder of `kvorum up --tls`, a node's port, the router's."""

import os
import socket
import ssl
import sys
import time

import redis
from redis.cluster import LoadBalancingStrategy, RedisCluster

folder, node, router = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
tls = dict(host="127.0.0.1", ssl=True, ssl_ca_certs=f"{folder}/ca.crt", ssl_check_hostname=True)
own = dict(ssl_certfile=f"{folder}/client.crt", ssl_keyfile=f"{folder}/client.key")
large = os.urandom(1 << 20)

for port, protocol, more in ((router, 2, {}), (node + 150, 3, own)):
    with redis.Redis(port=port, protocol=protocol, **tls, **more) as client:
        assert client.set("large", large)
        # More replies than the sockets hold.
        pipeline = client.pipeline(transaction=False)
        for _ in range(16):
            pipeline.get("large")
        assert pipeline.execute() == [large] * 16
        assert client.mset({"a": 1, "b": 2, "c": 3}) and client.mget("a", "b", "c") == [b"1", b"2", b"3"]
        assert client.blpop("nothing", 0.05) is None

with RedisCluster(port=node, **tls) as cluster:
    assert all(cluster.set(f"key:{number}", number) for number in range(30))
with RedisCluster(port=node, load_balancing_strategy=LoadBalancingStrategy.ROUND_ROBIN_REPLICAS, **tls) as cluster:
    assert cluster.get_replicas()
    for number in range(30):
        while cluster.get(f"key:{number}") != b"%d" % number:
            time.sleep(0.01)

# A user with few rights.
def refusal(call):
    try:
        call()
    except redis.ResponseError as error:
        return str(error)
    raise AssertionError("it was not refused")


for port in (router, node + 150):
    with redis.Redis(port=port, **tls) as admin:
        commands = ["+get", "+set", "+ping", "+eval", "+@transaction"]
        assert admin.acl_setuser("few", enabled=True, passwords=["+word"], keys=["few:*"], commands=commands)
        assert admin.acl_getuser("few")["keys"] == ["~few:*"]
    with redis.Redis(port=port, username="few", password="word", **tls) as few:
        assert few.set("few:py", 1) and few.get("few:py") == b"1"
        of_key = "No permissions to access a key"
        assert refusal(lambda: few.get("large")) == of_key
        assert refusal(few.pipeline().set("few:py", 2).get("large").execute).endswith(of_key)
        assert refusal(lambda: few.eval("return redis.call('GET', 'large')", 0)).startswith(f"ACL failure in script: {of_key}")
        assert few.get("few:py") == b"1"

# TLS 1.2, as older clients speak it.
context = ssl.create_default_context(cafile=f"{folder}/ca.crt")
context.maximum_version = ssl.TLSVersion.TLSv1_2
plain = socket.create_connection(("127.0.0.1", router))
with context.wrap_socket(plain, server_hostname="localhost") as old:
    old.sendall(b"PING\r\nQUIT\r\n")
    assert old.makefile("rb").read() == b"+PONG\r\n+OK\r\n"
print("done")
