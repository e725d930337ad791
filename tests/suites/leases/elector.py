"""A candidate with the unmodified elector of a Python client. Its arguments are the package, the kubeconfig and its identity."""

import asyncio
import importlib
import sys

package, kubeconfig, identity = sys.argv[1:]
kubernetes = importlib.import_module(package)
config, election, locks = (
    importlib.import_module(f"{package}.leaderelection.{name}")
    for name in ("electionconfig", "leaderelection", "resourcelock.leaselock")
)
LEASE = package.replace("_", "-")


def say(word):
    print(word, flush=True)


async def say_async(word):
    say(word)


async def main():
    await kubernetes.config.load_kube_config(kubeconfig)
    lock = locks.LeaseLock(LEASE, "default", identity, kubernetes.client.ApiClient())
    await election.LeaderElection(config.Config(lock, 8, 6, 1, say_async("leads"), say_async("stopped"))).run()


say("campaigns")
if package == "kubernetes":
    kubernetes.config.load_kube_config(kubeconfig)
    lock = locks.LeaseLock(LEASE, "default", identity)
    election.LeaderElection(config.Config(lock, 8, 6, 1, lambda: say("leads"), lambda: say("stopped"))).run()
else:
    asyncio.run(main())
