"""The way of a call to a member: authentication, the choice of a connection, deadlines and retries."""
