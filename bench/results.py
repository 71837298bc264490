"""Write the pages again from the recorded samples, without measuring: ``python -m bench.results``."""

from bench.harness.results import write_pages

if __name__ == "__main__":
    write_pages()
