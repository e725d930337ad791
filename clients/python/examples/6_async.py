"""Works on three shards with asyncio. A block is canceled if its lock is lost."""

import asyncio

import palisade_locks

client = palisade_locks.connect_async()


async def work(shard: int) -> None:
    try:
        async with client.lock(f"orders/shard-{shard}") as held:
            await asyncio.sleep(0.2)  # The cancellation arrives at an await.
            print(f"shard {shard} done under token {held.token}")
    except palisade_locks.LockLost as lost:
        print(f"shard {shard} goes to somebody else:", lost)


async def main() -> None:
    async with asyncio.TaskGroup() as group:
        for shard in range(3):
            group.create_task(work(shard))


asyncio.run(main())
