"""Times full fine-tuning of T5-Small in float32 beside PyTorch, as peer.py does, and updates docs/results/speed.md.

    python fine_tuning.py DPT SUPERGLUE_DIR
"""

import argparse

import torch

import sections
from bench import peer

TASKS = {"copa": "COPA", "rte": "RTE"}  # Their inputs are short and long.
BATCH = 16


def measure(args: argparse.Namespace, task: str) -> list[str]:
    job = [f"--model={peer.T5}", "--method=ft", f"--data={args.superglue}", f"--task={task}", f"--batch-size={BATCH}"]
    ours, theirs = [], []
    for _ in range(args.rounds):
        settings, seconds, batches = peer.run_dpt(args, job)
        ours.append(seconds)
        theirs.append(peer.run_pytorch(peer.T5, "ft", settings, batches, torch.float32))

    dpt, pytorch = peer.mean_step(ours), peer.mean_step(theirs)
    return [TASKS[task], f"{dpt:.2f}", f"{pytorch:.2f}", f"{pytorch / dpt:.2f}×"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("dpt", help="run this dpt program")
    parser.add_argument("superglue", help="read SuperGLUE from this directory")
    parser.add_argument("--steps", type=int, default=4, help="measure this many steps per task")
    parser.add_argument("--rounds", type=int, default=2, help="run each system this often")
    parser.add_argument("--threads", type=int, default=1, help="give each system this many threads")
    args = parser.parse_args()

    peer.configure_pytorch(args.threads)
    sections.write_table("fine-tuning", ["Task", "dpt, s", "PyTorch, s", "Speedup"], [measure(args, t) for t in TASKS])


if __name__ == "__main__":
    main()
