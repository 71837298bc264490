"""Kubernetes objects, YAML and JSON: how they are shown, and checked in the editor."""

import base64
import json
import random
from typing import Final

import yaml
from playwright.sync_api import Page

from kvorum.client import Client
from tests.support.clients.console import Console
from tests.support.waiting import wait_until
from tests.system.browser.steps import (
    check_layout,
    editor,
    expect,
    press,
    save,
    use_dark_phone,
    value,
    visit,
)
from tests.system.browser.test_modules import random_json, results

POD: Final = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {
        "name": "shop-7d4b9",
        "namespace": "default",
        "creationTimestamp": "2026-03-01T12:00:00Z",
        "labels": {"app": "shop", "canary": "no"},
        "annotations": {"note": "<img src=x onerror=alert(1)>\n  é: 1 # b\n"},
        "managedFields": [{"manager": "kubectl", "fieldsV1": {"f:spec": {}}}],
    },
    "spec": {
        "volumes": [{"name": "cache", "emptyDir": {}}],
        "containers": [
            {
                "name": "shop",
                "image": "shop:1.4",
                "args": ["--port=80", "", "1.0"],
                "resources": {"limits": {"cpu": "500m", "memory": "128Mi"}},
                "livenessProbe": {"httpGet": {"port": "http"}},
                "readinessProbe": {"tcpSocket": {"port": 80}},
            }
        ],
        "activeDeadlineSeconds": 9007199254740993,
        "automountServiceAccountToken": False,
        "priority": -5,
    },
    "status": {"phase": "Running"},
}
STORED_POD: Final = base64.b64decode(
    "azhzAAoJCgJ2MRIDUG9kEpgDCpwBCgpzaG9wLTdkNGI5EgAaB2RlZmF1bHQiACoAMgA4AEIICMDUkM0GEABaCwoDYXBwEgRzaG9w"
    "WgwKBmNhbmFyeRICbm9iMQoEbm90ZRIpPGltZyBzcmM9eCBvbmVycm9yPWFsZXJ0KDEpPgogIMOpOiAxICMgYgqKASIKB2t1YmVj"
    "dGwSABoAMgA6DwoNeyJmOnNwZWMiOnt9fUIAEtoBCg0KBWNhY2hlEgQSAgoAEpQBCgRzaG9wEghzaG9wOjEuNCIJLS1wb3J0PTgw"
    "IgAiAzEuMCoAQiIKDQoDY3B1EgYKBDUwMG0KEQoGbWVtb3J5EgcKBTEyOE1pUiAKFBISCgASCggBEAAaBGh0dHAaACIAEAAYACAA"
    "KAAwAFoYCgwaCgoGCAAQUBoAEgAQABgAIAAoADAAagByAIABAIgBAJABAKIBABoAKIGAgICAgIAQMgBCAEoAUgBYAGAAaACCAQCK"
    "AQCaAQCoAQDCAQDIAfv//////////wEaGgoHUnVubmluZxoAIgAqADIASgBaAHIAiAEAGgAiAA=="
)
"""POD, as the protobuf serializer of k8s.io/apimachinery v0.36.0 has encoded it."""


def field(number: int, content: bytes) -> bytes:
    """Return a field of protobuf. Its length always takes three bytes."""
    size = len(content)
    return bytes([number << 3 | 2, size & 127 | 128, size >> 7 & 127 | 128, size >> 14]) + content


def stored(kind: bytes, body: bytes) -> bytes:
    return b"k8s\0" + field(1, field(1, b"v1") + field(2, kind)) + field(2, body)


def decoded(page: Page, console: Console, values: list[bytes]) -> list[str]:
    texts = [one.decode("latin-1") for one in values]
    function = """(value) => {
      const object = (m.isSecret(value), m.objectOf(value));
      return object && (m.changeSummary(object, object), new m.Disclosure().yaml(object));
    }"""
    return results(page, console, "values/objects.js", function, texts)


def test_a_pod_is_decoded_compared_and_copied_exactly(page: Page, console: Console, client: Client) -> None:
    client.put("pod", STORED_POD.replace(b"Running", b"Pending"))
    client.put("pod", STORED_POD)
    visit(page, console, "pod")
    expect(value(page)).to_contain_text("managedFields: [] # 1 manager, folded")
    press(page, "Show managedFields", "Copy YAML")
    shown = value(page).text_content() or ""
    assert yaml.safe_load(shown) == POD
    wait_until(lambda: page.evaluate("navigator.clipboard.readText()") == shown, "the copy of the YAML")
    lines = ["status.phase: Pending → Running", "Pod shop-7d4b9"]
    expect(page.locator("key-history .name")).to_have_text(lines)
    press(page, "Copy as Base64")
    copy = base64.b64encode(STORED_POD).decode()
    wait_until(lambda: page.evaluate("navigator.clipboard.readText()") == copy, "the exact copy")
    page.get_by_role("button", name="Version 1").click()
    expect(page.locator("del, ins")).to_have_text(["phase: Pending", "phase: Running"])
    check_layout(page)
    use_dark_phone(page)
    check_layout(page)
    client.put("pod", b"k8s:enc:aescbc:v1:<b>key1:\xff\x00")
    expect(page.locator("value-view")).to_contain_text(
        "Kubernetes has encrypted this value (aescbc, <b>key1)"
    )


def test_secrets_are_masked_and_hits_are_decoded(page: Page, console: Console, client: Client) -> None:
    def secret(text: bytes) -> bytes:
        applied = field(1, b"kubectl.kubernetes.io/last-applied-configuration") + field(2, text)
        metadata = field(1, field(1, b"db") + field(12, applied))
        return stored(b"Secret", metadata + field(2, field(1, b"password") + field(2, text)))

    def check_masked() -> None:
        for part in ("hunter", "aHVudGVy", "68 75 6e"):  # as text, in Base64 and in hexadecimal
            assert part not in page.locator("body").inner_html()

    as_json = {"kind": "Secret", "apiVersion": "v1", "data": {"shop": "aHVudGVy"}, "metadata": {"name": "j"}}
    first = client.put("k/json", json.dumps(as_json)).revision
    client.put("k/damaged", secret(b"hunter-shop")[:-1])
    client.put("k/pod", STORED_POD)
    client.put("k/secret", secret(b"hunter1"))
    client.put("k/secret", secret(b"hunter2shop"))
    visit(page, console, "k/secret")
    expect(value(page)).to_contain_text("password: (masked)")
    expect(page.locator("key-history .name").first).to_contain_text("data.password changed")
    page.get_by_role("button", name="Version 1").click()
    expect(page.locator("ins").last).to_have_text("password: (masked, changed)")
    check_masked()
    page.get_by_role("button", name="Show secret").last.click()
    expect(page.locator("del").last).to_have_text("password: aHVudGVyMQ==")
    press(page, "Show secret")
    expect(value(page)).to_contain_text("password: aHVudGVyMnNob3A=")
    for route, place, texts in (
        ("keys?key=k/damaged", "pre.value", ["Secret (masked)"]),
        ("keys?key=k/json", "pre.value", ["shop: (masked)"]),
        (
            "search?text=shop",
            "td.hint",
            ["a masked part", "shop: (masked)", "name: shop-7d4b9", "masked part"],
        ),
        (f"watch?prefix=k/&from={first}", "td.one-line", ["Secret db", "Pod", "Secret (masked)"]),
    ):
        page.evaluate("(route) => { location.hash = route; }", f"/{route}")
        expect(page.locator(place)).to_contain_text(texts)
        check_masked()


def test_unknown_kinds_and_fields_have_numbers(page: Page, console: Console) -> None:
    body = field(1, field(1, b"one")) + field(9, b"\x08\x07" + field(2, b"a") + field(2, b"\xff"))
    for text in decoded(page, console, [stored(b"Pod", body), stored(b"constructor", body)]):
        found = yaml.safe_load(text)
        assert (found["metadata"], found[9]) == ({"name": "one"}, {1: 7, 2: ["a", b"\xff"]})


def test_texts_in_an_object_keep_their_meaning(page: Page, console: Console) -> None:
    chance = random.Random(1)
    parts = [*"a1 \n\t:#-'\"|.", "no", "Gi"]
    data = {str(n): "".join(chance.choices(parts, k=chance.randrange(6))) for n in range(2000)}
    body = b"".join(
        field(2, field(1, name.encode()) + field(2, text.encode())) for name, text in data.items()
    )
    assert yaml.safe_load(decoded(page, console, [stored(b"ConfigMap", body)])[0])["data"] == data


def test_damaged_and_huge_objects_raise_nothing(page: Page, console: Console) -> None:
    deep = b""
    for _ in range(10_000):
        deep = field(9, deep)
    places = range(len(STORED_POD))
    damaged = [
        STORED_POD[:at] + byte + STORED_POD[at + 1 :] for at in places for byte in (b"", b"\x08", b"\xff")
    ]
    nested, wide, *_ = decoded(page, console, [stored(b"X", deep), stored(b"X", b"HH" * 200_000), *damaged])
    assert "!!binary" in nested
    assert wide is None


def test_json_is_checked_as_by_the_browser(page: Page, console: Console) -> None:
    chance = random.Random(2)
    texts = ["[" * 100_000]
    for _ in range(3000):
        text = json.dumps(random_json(chance, 3))
        at = chance.randrange(len(text))
        texts.append(text[:at] + chance.choice(["", *'[]{},:"\\0e \n']) + text[at + chance.randrange(2) :])
    agrees = """(text) => {
      const problem = m.jsonProblem(text);
      try { JSON.parse(text); return !problem; } catch { return problem; }
    }"""
    assert all(results(page, console, "values/json.js", agrees, texts))


def test_the_editor_finds_an_error_in_json_and_formats(page: Page, console: Console, client: Client) -> None:
    client.put("limits", '{"id":12345678901234567890,\n"😀" 1.0}')
    visit(page, console, "limits")
    press(page, "Edit")
    expect(page.locator(".verdict")).to_contain_text("Invalid JSON in line 2, column 5: expected a colon")
    check_layout(page)
    press(page, "Go there")
    page.keyboard.type(":")
    expect(page.locator(".verdict")).to_have_text("Valid JSON")
    press(page, "Format")
    expect(editor(page)).to_have_value('{\n  "id": 12345678901234567890,\n  "😀": 1.0\n}')


def test_yaml_is_coloured_checked_and_formatted(page: Page, console: Console, client: Client) -> None:
    text = 'shop:\r\n      size:   1.10 # <b>\r\n      tag: "a # b"\r\n      run: |\r\n          a: 1\r\n'
    client.put("config", text)
    visit(page, console, "config")
    assert value(page).text_content() == text
    expect(value(page).locator("span")).to_have_text(["shop", "size", "1.10", "# <b>", "tag", "run"])
    press(page, "Edit")
    editor(page).fill("a: 1\nb: c: d")
    press(page, "Review and save")
    expect(page.locator("dialog")).to_contain_text("Invalid YAML in line 2, column 5")
    press(page, "Cancel")
    editor(page).fill(text.replace("\r", ""))
    press(page, "Format")
    tidy = 'shop:\n  size: 1.10 # <b>\n  tag: "a # b"\n  run: |\n    a: 1\n'
    expect(editor(page)).to_have_value(tidy)
    save(page)
    assert client.range("config")[0].text == tidy.replace("\n", "\r\n")


def test_indentation_does_not_multiply_a_large_value(page: Page, console: Console) -> None:
    lists = "[" + ("[" * 38 + "]" * 38 + ",") * 5000 + "1]"
    assert results(page, console, "values/json.js", "(text) => m.indentJson(text) === text", [lists])[0]
    assert not decoded(page, console, [stored(b"X", field(9, b"a\n" * 200_000))])[0]


def test_an_object_with_very_many_damaged_fields_is_not_decoded(page: Page, console: Console) -> None:
    for damaged in (b"\x08\x01", field(9, b"\xff")):
        few, many = decoded(page, console, [stored(b"Pod", damaged * count) for count in (1000, 99_000)])
        assert (bool(few), bool(many)) == (True, False)


def test_a_replacement_character_is_text_only_if_it_is_stored(page: Page, console: Console) -> None:
    values = ["\xef\xbf\xbd", "\xef\xbf", "\xe0\xef\xbf\xbd", "\xed\xa0\x80"]
    assert results(page, console, "lib/bytes.js", "m.toText", values) == ["\ufffd", None, None, None]
