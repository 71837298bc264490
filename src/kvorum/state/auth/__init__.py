"""Authentication and authorization: users, roles, permissions and tokens.

Only ``apply`` changes this state.

- ``store``: users and roles in the backend's tables, and permission checks
- ``coverage``: whether a set of key ranges covers a key or a range
- ``search_tree``, ``go_sort``: where etcd's decisions depend on the order of permissions
- ``identity``: the user of a request
- ``tokens``, ``jwt_tokens``: simple tokens and JSON Web Tokens

May import only the leaves that all packages may import. Password hashing is in ``server/passwords.py``, key
files are in ``member/tokens.py``, and the permissions that each call needs are in ``api/gate.py``.
"""
