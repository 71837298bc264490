"""Faults between clients and members.

link.py         Link, the public class, and its endpoints
relay.py        the listening sockets, and the thread that serves all connections of a link
connection.py   what each fault does to one connection
responses.py    tells responses from handshakes
"""
