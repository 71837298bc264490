"""Trials that damage one place of one file, compare all answers with the truth, and follow the remedies.

``make damage`` runs 1,000 trials on a stopped, killed or running member. Each flips a bit, replaces a block
by zeros, junk, an older version or another block, or truncates or deletes a file. Every answer must then be
right, or an error that names the damage. If the member refuses to start, the trial follows the remedy in the
message, and checks that each difference in the result is among the listed losses. The log segments have 1
MiB, which makes a trial cheap. ``make slow`` includes 12 trials.

A failed trial keeps its files and its log. ``make damage ARGS='--seed 1 --only 18'`` repeats its choices, but
the layout of the pages also depends on timing.
"""
