"""The channel layer of Django Channels: messages to a channel and to a group, and a flush by pattern."""

import asyncio
import sys

from channels_redis.core import RedisChannelLayer
from redis import Redis


async def main():
    layers = [RedisChannelLayer(hosts=[("127.0.0.1", int(sys.argv[1]))]) for _ in range(6)]
    members = [(layer, await layer.new_channel()) for layer in layers]
    for layer, channel in members:
        await layer.group_add("room", channel)
        await layers[0].send(channel, {"type": "welcome"})
        assert await layer.receive(channel) == {"type": "welcome"}
    await layers[0].group_send("room", {"type": "news"})
    for layer, channel in members:
        assert await layer.receive(channel) == {"type": "news"}
    await layers[0].group_send("room", {"type": "unread"})
    for layer in layers:
        await layer.flush()
    assert Redis(port=int(sys.argv[1])).keys() == []


asyncio.run(asyncio.wait_for(main(), 120))
print("done")
