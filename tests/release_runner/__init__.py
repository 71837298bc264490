"""The tests beyond the gate: ``make test-release``, ``make test-platforms`` and ``make search``.

stages.py           the stages of each kind, with what they need and which files they do not read
stages.mk           their commands, as make targets
runner.py           runs stages, and keeps each result for as long as it is valid
search.py           takes turns among the suites that draw from a seed, until the time is up
recorded_seeds.txt  the findings of earlier searches, which the release check repeats
needs.py            the programs that this machine lacks, and how to install them

A stage counts as reading every file, except those that ``stages.py`` lists for it. The final table has the
result, duration and commit of each stage, and counts earlier failures with the same files. A plus sign after
a commit means that the checkout had uncommitted changes.
"""
