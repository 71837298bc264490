"""What is wrong, and what an operator can do about it. Members and ``doctor`` share it, and it is pure.

A member reports an obstacle and its parameters. ``advise`` chooses the remedies, and only then do they become
words. Code therefore decides by identifiers, and never reads or edits a sentence.

| module | contents |
|---|---|
| ``remedies.py`` | the words of each remedy, and what it loses |
| ``obstacles.py`` | why a member can wait, with the remedies and the way out for each |
| ``choice.py`` | ``advise``, the function from what members report to remedies |
| ``findings.py`` | ``Finding``, the form of all that members and ``doctor`` find wrong |
| ``messages.py`` | findings as protobuf messages, and back |

``base/procedures.py`` has the steps of the procedures, which errors about damaged files print too.
"""
