#!/bin/bash
# Train on a Slurm allocation, with the coordinator on its first node and one worker per task. The
# arguments are flags of dpt-coord. A requeued job resumes from its last step. See README.md.
#SBATCH --job-name=dpt
#SBATCH --ntasks=4
#SBATCH --requeue
#SBATCH --open-mode=append
set -euo pipefail

# The port differs between jobs that share a node. srun passes the token to the workers.
port=$((20000 + SLURM_JOB_ID % 10000))
DPT_TOKEN=$(dpt token generate)
export DPT_TOKEN

# A worker uses its task's GPU, if it has one. The coordinator carries on if a worker or its node fails.
srun --kill-on-bad-exit=0 --wait=0 --no-kill --cpus-per-task="${SLURM_CPUS_PER_TASK:-1}" \
  dpt-worker --coord "$(hostname):$port" --threads "${SLURM_CPUS_PER_TASK:-1}" &

# The job ID survives a requeue, so the same directory is resumed.
dpt-coord --nodes "$SLURM_NTASKS" --listen ":$port" --out "runs/$SLURM_JOB_NAME-$SLURM_JOB_ID" "$@"
