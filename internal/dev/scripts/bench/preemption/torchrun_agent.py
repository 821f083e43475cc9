"""Runs torchrun with the trainer's libraries imported, so that --start-method=fork restarts a rank quickly."""

from torch.distributed import run

from bench.preemption import pytorch_job as job

if __name__ == "__main__":
    job.wait_for_first_start()
    run.main()
