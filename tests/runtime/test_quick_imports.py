"""A dataclass behaves as usual although its methods are compiled at their first call."""

import dataclasses

import pytest

from kvorum.runtime.quick_imports import quick_imports


@pytest.mark.parametrize("slots", [False, True])
def test_the_first_call_of_each_method_is_like_the_next(slots):
    with quick_imports():

        @dataclasses.dataclass(frozen=True, order=True, slots=slots)
        class Point:
            __module__ = "kvorum.runtime"
            self: int
            name: tuple = dataclasses.field(default_factory=tuple)

    class Derived(Point):
        def __init__(self):
            super().__init__(self=7)

    for _ in range(2):
        assert Derived().self == 7
        assert Point(1) == Point(1, name=()) != Point(2) > Point(1)
        assert hash(Point(1)) == hash((1, ()))
        assert repr(Point(1)).endswith("Point(self=1, name=())")
        with pytest.raises(dataclasses.FrozenInstanceError):
            Point(1).name = ()
        with pytest.raises(TypeError, match=r"Point\.__init__\(\) missing"):
            Point()
    assert Point.__eq__.__code__.co_name == "__eq__"  # later calls take no detour
