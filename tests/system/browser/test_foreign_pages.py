"""A page of another site gets nothing from a member, also if its name resolves to the member."""

from playwright.sync_api import Browser

from tests.support import peers
from tests.support.clients.v2_keys import v2_get
from tests.support.process import Member

ATTEMPTS = """async (member) => {
  const headers = { "User-Agent": "node", "Accept-Language": "*" };
  const ask = (path, method) =>
    fetch(`http://${member}${path}`, { method, headers, referrerPolicy: "no-referrer" })
      .then((response) => response.status, () => "blocked");
  const socket = new WebSocket(`ws://${member}/v3/watch`);
  const event = await new Promise((done) => (socket.onopen = socket.onerror = done));
  return [await ask("/v2/keys/", "GET"), await ask("/v2/keys/page?value=x", "POST"), event.type];
}"""


def test_a_page_that_imitates_node_is_refused(browser: Browser, member: Member) -> None:
    rules = "--host-resolver-rules=MAP evil.example 127.0.0.1"
    with browser.browser_type.launch(executable_path=peers.program("chromium"), args=[rules]) as rebound:
        page, site = rebound.new_page(), f"evil.example:{member.client_port}"
        page.goto(f"http://{site}/version")
        assert page.evaluate(ATTEMPTS, site) == [421, 403, "error"]
        assert page.evaluate(ATTEMPTS, member.endpoint) == ["blocked", "blocked", "error"]
    assert v2_get(member, "/page") is None
