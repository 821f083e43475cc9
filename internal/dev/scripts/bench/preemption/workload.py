"""Describes the job that every system trains. It does not import PyTorch, so that the harness stays small."""

WORKERS, BATCH, MICRO_BATCH = 4, 24, 2
PROMPT_LENGTH, RANK = 100, 10
# A delay replaces the model's passes. A step of four workers takes 1 s, and one of three takes 1.33 s.
EXAMPLE_SECONDS = WORKERS / BATCH


def micro_batches(step, rank, size):
    """Returns the examples of a rank's micro-batches. A step's examples do not depend on the number of ranks."""
    starts = range(step * BATCH, (step + 1) * BATCH, MICRO_BATCH)[rank::size]
    return [list(range(start, start + MICRO_BATCH)) for start in starts]
