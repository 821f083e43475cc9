"""Trains one torchft replica, with a checkpoint at every step.

torchft's own sampler would skip a dead replica's examples. This trainer divides each step among the live
replicas instead. Its quorum is therefore synchronous: a replica must know its rank to choose its examples.
"""

from datetime import timedelta

import torch
import torchft
from torch.distributed import ReduceOp, TCPStore

from bench.preemption import pytorch_job as job
from bench.preemption import workload


def main():
    prompt = job.Prompt()
    optimizer = job.optimizer_for(prompt)

    def state():
        return {"prompt": prompt.state_dict(), "optimizer": optimizer.state_dict()}

    def restore(saved):
        prompt.load_state_dict(saved["prompt"])
        optimizer.load_state_dict(saved["optimizer"])

    # Hosting the store here saves starting a torchrun agent for each replica.
    store = TCPStore("localhost", 0, is_master=True, wait_for_workers=False)
    group = torchft.ProcessGroupGloo(timedelta(seconds=job.COLLECTIVE_TIMEOUT_SECONDS))
    # The retries let a replica outlast an outage of the lighthouse.
    manager = torchft.Manager(
        group, restore, state, min_replica_size=1, use_async_quorum=False, init_sync=False, quorum_retries=600,
        replica_id=job.MACHINE, rank=0, world_size=1, store_addr="localhost", store_port=store.port,
        hostname="localhost")

    saved = job.load()
    if saved:
        restore(saved)
        manager.load_state_dict(saved["manager"])
    job.wait_for_first_start()

    while manager.current_step() < job.STEPS:
        manager.start_quorum()
        rank = manager.participating_rank()
        size = manager.num_participants()

        optimizer.zero_grad()
        for examples in workload.micro_batches(manager.current_step(), rank, size):
            (prompt(examples) / workload.BATCH).backward()
        gradient = torch.cat([prompt.a.grad.flatten(), prompt.b.grad.flatten()])
        manager.allreduce(gradient, reduce_op=ReduceOp.SUM).wait()
        if not manager.should_commit():
            group.abort()  # Closing the connections spares the other replicas their timeout.
            continue

        a, b = gradient.split([prompt.a.numel(), prompt.b.numel()])
        prompt.a.grad = a.view_as(prompt.a)
        prompt.b.grad = b.view_as(prompt.b)
        optimizer.step()
        if rank == 0:
            job.save(state() | {"manager": manager.state_dict()})
        job.report_step(manager.current_step(), size, prompt)
    manager.shutdown()


if __name__ == "__main__":
    main()
