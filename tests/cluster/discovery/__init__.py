"""Discovery, tested with real members, discovery services and name servers."""
