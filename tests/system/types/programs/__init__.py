"""Programs for the type checkers. A line that ends in a comment "mistake" must be refused."""
