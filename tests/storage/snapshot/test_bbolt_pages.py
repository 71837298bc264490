"""The pages of a bbolt file are those that bbolt searches, and each fault is named with its place."""

import pytest

from kvorum.storage.snapshot import bbolt_format as bbolt
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.bbolt_writer import BboltWriter

PAGE = 1024


def written(path, count, page_bytes=PAGE):
    """Write records of which two fill a leaf of ``PAGE`` bytes. Four of their keys fill a branch."""
    records = [(b"%0236d" % number, bytes(252)) for number in range(count)]
    with path.open("wb") as file:
        writer = BboltWriter(file, page_bytes)
        writer.bucket(b"b\xff", records)
        assert writer.finish() == path.stat().st_size
    return records


def shape(data, page):
    """Return the first key below a page, and the number of records in each leaf, nested as the branches."""
    at = page * PAGE + 16
    _, flags, count, overflow = bbolt.PAGE_HEADER.unpack_from(data, at - 16)
    assert not overflow
    if flags == bbolt.LEAF_PAGE:
        return data[at + 16 * count :][:236], count
    children = []
    for element in range(at, at + 16 * count, 16):
        offset, size, child = bbolt.BRANCH_ELEMENT.unpack_from(data, element)
        children.append(shape(data, child))
        assert data[element + offset :][:size] == children[-1][0]
    return children[0][0], [below for _, below in children]


@pytest.mark.parametrize(
    ("count", "leaves"),
    [(2, 2), (3, [2, 1]), (8, [2] * 4), (9, [[2] * 3, [2, 1]]), (20, [[2] * 4, [2] * 4, [2] * 2])],
)
def test_pages_are_full_and_a_branch_has_the_first_key_of_each_child(tmp_path, count, leaves):
    records = written(path := tmp_path / "db", count)
    with BboltReader(str(path)) as reader:
        assert shape(path.read_bytes(), reader.meta.root - 1) == (records[0][0], leaves)
        assert (reader.last_key(b"b\xff"), reader.last_key(b"other")) == (records[-1][0], b"")
        assert (reader.size_bytes, reader.meta.txn_id) == (path.stat().st_size, 2)


@pytest.mark.parametrize("page_bytes", [bbolt.MIN_PAGE_BYTES, bbolt.MAX_PAGE_BYTES])
def test_the_second_meta_page_is_found_at_any_page_size(tmp_path, page_bytes):
    written(path := tmp_path / "db", 0, page_bytes)
    path.write_bytes(bytes(100) + path.read_bytes()[100:])
    with BboltReader(str(path)) as reader:
        assert (reader.meta, reader.last_key(b"b\xff")) == ((page_bytes, 2, 3, 4, 1), b"")


@pytest.mark.parametrize(
    ("pages", "offset", "value", "fault"),
    [
        ((0, 1), 16, 0, "the first: not a bbolt file"),
        ((0, 1), 20, 3, "the first: version 3 instead of 2"),
        ((0, 1), 28, 1, "the first: wrong checksum"),
        ((2,), 0, 9, r"b\xff: page 2 has the number 9"),
        ((2,), 8, 4, r"b\xff, page 2: flags 0x4 in a tree"),
        ((2,), 10, 64, "page 2: 64 elements do not fit"),
        ((2,), 12, 5, "page 2 extends beyond the end of the file"),
        ((2,), 16, 1, r"bucket b\xff has a nested bucket, which etcd never has"),
        ((2,), 16, 2, "page 2: an element extends beyond the page"),
        ((2,), 44, 253, "page 2: an element extends beyond the page"),
        ((2, 3), 12, 3, "pages are used more than once"),
        ((3,), 48 + 235, ord("1"), "page 3: keys out of order"),
        ((4,), 10, 0, "page 4: a branch of 0"),
        ((4,), 10, 64, "page 4: a branch of 64"),
        *(((4,), 24, page, f"page {page} of 7") for page in (0, 1, 7)),
        ((5,), 0, 9, "the root: page 5 has the number 9"),
        ((5,), 16, 0, "a record outside a bucket"),
        ((5,), 28, 15, r"the bucket b'b\xff' is truncated"),
        ((5,), 34, 0, r"b\xff, inline: flags 0x0"),
    ],
)
def test_a_fault_is_named(tmp_path, pages, offset, value, fault):
    written(path := tmp_path / "db", 4)  # two meta pages, two leaves, their branch, and the root
    data = bytearray(path.read_bytes())
    for page in pages:
        data[page * PAGE + offset] = value
    path.write_bytes(data)
    with pytest.raises(bbolt.BboltError, match=f"^{path}: ") as raised, BboltReader(str(path)) as reader:
        list(reader.records(b"b\xff"))
    assert str(raised.value).endswith(fault)


@pytest.mark.parametrize("size", [512, 1025, 3072, 1 << 17])
def test_a_page_size_is_a_power_of_two_within_the_limits(size):
    with pytest.raises(bbolt.BboltError, match=f"a page size of {size}"):
        bbolt.decode_meta(bbolt.encode_meta(0, bbolt.Meta(size, 2, 3, 4, 1)))
