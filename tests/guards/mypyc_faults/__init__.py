"""A minimal reproduction of each fault of mypyc that ``scripts/package/compile_modules.py`` corrects.

Each file stands alone, so that it can go into a bug report. Copy it to an empty folder, where this command
passes, and fails after ``mypyc NAME.py``::

    python -c "import NAME; NAME.main()"
"""
