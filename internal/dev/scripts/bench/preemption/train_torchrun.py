"""Trains one rank of an elastic torchrun job, with a checkpoint at every step."""

from datetime import timedelta

import torch
import torch.distributed as dist

from bench.preemption import pytorch_job as job
from bench.preemption import workload


def main():
    prompt = job.Prompt()
    optimizer = job.optimizer_for(prompt)
    # The ranks may load at different speeds, so only the group that trains has the short timeout.
    dist.init_process_group("gloo")
    group = dist.new_group(timeout=timedelta(seconds=job.COLLECTIVE_TIMEOUT_SECONDS))
    rank = dist.get_rank()
    size = dist.get_world_size()

    done = 0
    saved = job.load()
    if saved:
        done = saved["step"]
        prompt.load_state_dict(saved["prompt"])
        optimizer.load_state_dict(saved["optimizer"])
    model = torch.nn.parallel.DistributedDataParallel(prompt, process_group=group)

    for step in range(done, job.STEPS):
        examples = [example for micro_batch in workload.micro_batches(step, rank, size) for example in micro_batch]
        optimizer.zero_grad()
        (model(examples) * size / workload.BATCH).backward()  # DDP divides the sum by the number of ranks.
        optimizer.step()
        if rank == 0:
            job.save({"step": step + 1, "prompt": prompt.state_dict(), "optimizer": optimizer.state_dict()})
        job.report_step(step + 1, size, prompt)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
