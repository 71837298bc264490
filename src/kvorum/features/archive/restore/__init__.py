"""Point-in-time recovery from an archive, and the checks that it would succeed."""
