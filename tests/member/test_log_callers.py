"""``caller`` names the line that logs. ``make test-compiled`` runs this test with the compiled modules."""

import re
from pathlib import Path

import kvorum as package
from tests.support.process import Member

SOURCE = Path(package.__file__).parent


def test_each_log_line_names_the_call_that_wrote_it(kvorum: Member) -> None:
    places = {}
    for record in kvorum.log_records():
        file, _, line = record["caller"].rpartition(":")
        found = [path for path in SOURCE.rglob(Path(file).name) if str(path).endswith(file)]
        assert found, record
        calls = [path.read_text().splitlines()[int(line) - 1 : int(line)] for path in found]
        assert re.search(r"\.(debug|info|warn|warning|error|log|_trace)\(", str(calls)), (record, calls)
        places[re.sub(r"\w*\d\w*", "N", record["msg"])] = file
    assert places["N became leader at term N"] == "raft/core.py"
    assert places["raft.node: N elected leader N at term N"] == "server/driver.py"
