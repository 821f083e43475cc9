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

# Slurm does not restart tasks, so each one restarts its worker unless the job is done or cannot
# succeed. docs/reference/operations.md lists the exit codes.
restart='for attempt in 1 2 3 4 5; do "$@"; code=$?; case $code in 0 | 3) break ;; esac; sleep 2; done; exit $code'

# A worker uses its task's GPU, if it has one. The coordinator continues if a worker or its node fails.
srun --kill-on-bad-exit=0 --wait=0 --no-kill --cpus-per-task="${SLURM_CPUS_PER_TASK:-1}" bash -c "$restart" task \
  dpt-worker --coord "$(hostname):$port" --threads "${SLURM_CPUS_PER_TASK:-1}" --wait-timeout 10m &

# The job ID survives a requeue, so the same directory is resumed.
code=0
dpt-coord --nodes "$SLURM_NTASKS" --listen ":$port" --wait-timeout 3m --out "runs/$SLURM_JOB_NAME-$SLURM_JOB_ID" \
  "$@" || code=$?

# The allocation ends with this script. After an interruption or a faulty node, ask for another.
if [[ $code != [023] ]] && ((${SLURM_RESTART_COUNT:-0} < 5)); then
  scontrol requeue "$SLURM_JOB_ID"
fi
exit "$code"
