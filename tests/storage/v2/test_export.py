"""What the JSON of a tree contains."""

from kvorum.storage.v2.dump import load_v2, save_json
from kvorum.storage.v2.store import V2Store
from tests.storage.v2.clock import Clock
from tests.storage.v2.test_apply import FAR
from tests.storage.v2.test_comparison import tree
from tests.support.tables import MemoryTables


def loaded(data):
    tables = MemoryTables()
    load_v2(data, tables)
    return V2Store(tables, Clock())


def test_an_export_of_the_members_has_no_keys_of_clients():
    store = loaded(save_json(tree("/0/x", "/1/x", value="v")[1], members_only=True))
    assert (store.peek("/0/x"), store.peek("/1/x"), len(store.hub.history.events)) == ("v", None, 0)


def test_past_events_keep_all_their_fields():
    store, tables = tree("/1/k", value="v", expires=FAR)
    store.update("/1/k", expires=FAR, refresh=True)
    store.set("/1/d", is_dir=True)
    store.delete("/1/d", is_dir=True)
    for old, new in zip(store.hub.history.events, loaded(save_json(tables)).hub.history.events, strict=True):
        assert (new.to_json(), new.refresh) == (old.to_json(), old.refresh)
