"""Uses the page of a running `kubectl sluice ui` in Chromium, with clicks and keys.

The page gets a real view, which each test edits between refreshes.
"""

import copy
import shutil
import sys
import unittest

from playwright.sync_api import expect, sync_playwright

URL = sys.argv.pop(1)
PATIENCE_MS = 30_000
PHONE = {"width": 390, "height": 844}
LONG_ADDRESS = "2001:db8:1234:5678:9abc:def0:1234:5678"

# Lists the visible texts whose contrast with their background is below WCAG's 4.5:1.
FAINT_TEXTS = """() => {
  const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
  const luminance = (colors) => {
    for (const color of colors) {
      canvas.fillStyle = color;
      canvas.fillRect(0, 0, 1, 1);
    }
    const linear = (byte) => (byte <= 10 ? byte / 255 / 12.92 : ((byte / 255 + 0.055) / 1.055) ** 2.4);
    const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map(linear);
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
  };
  const backgrounds = (element) =>
    element ? [...backgrounds(element.parentElement), getComputedStyle(element).backgroundColor] : [];
  const isFaint = (element) => {
    const ratio = luminance(backgrounds(element)) / luminance([getComputedStyle(element).color]);
    return Math.max(ratio, 1 / ratio) < 4.5;
  };
  const hasText = (element) => [...element.childNodes].some((node) => node instanceof Text && node.data.trim());
  const shown = [...document.querySelectorAll("body :not(svg *)")].filter((element) => element.checkVisibility());
  return shown.filter(hasText).filter(isFaint).map((element) => element.textContent);
}"""

# Lists the cells that are hidden, cut off or beyond the screen.
CUT_CELLS = """() => [...document.querySelectorAll("td:not(:empty), .clipped, .attack")]
  .filter((cell) => !cell.checkVisibility() || cell.scrollWidth > cell.clientWidth + 1
    || cell.getBoundingClientRect().right > innerWidth)
  .map((cell) => cell.textContent)"""


def attack(name, target, **fields):
    rate = {"packetsPerSecond": 5000, "bitsPerSecond": 4000000}
    common = {"name": name, "mitigations": [name], "target": target, "vector": "SYN flood", "startedMs": 1}
    return common | {"phase": "Enforced", "dropping": "everywhere", "peak": rate, "usual": rate, "patterns": []} | fields


class UsePage(unittest.TestCase):
    # It is fetched once, because the flood may end before the last test.
    real_view = None

    @classmethod
    def setUpClass(cls):
        expect.set_options(timeout=PATIENCE_MS)
        playwright = cls.enterClassContext(sync_playwright())
        cls.browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        cls.addClassCleanup(cls.browser.close)

    def setUp(self):
        self.page = self.browser.new_page()
        self.addCleanup(self.page.close)
        self.errors = []
        self.page.on("pageerror", self.errors.append)
        self.page.on("console", lambda message: self.errors.append(message.text))
        self.view = None
        self.page.route("**/api/view", self.answer)
        self.page.goto(URL)
        expect(self.page.locator("#status")).to_contain_text("Live")

    def tearDown(self):
        self.assertEqual(self.errors, [])

    def answer(self, route):
        UsePage.real_view = UsePage.real_view or route.fetch().json()
        self.view = self.view or copy.deepcopy(UsePage.real_view)
        route.fulfill(json=self.view)

    def refresh(self):
        """Waits until the page shows the edited view."""
        self.view["timeMs"] += 1000
        self.view["operator"]["answeredMs"] += 1000
        clock = self.page.evaluate("ms => new Date(ms).toLocaleTimeString('en-GB')", self.view["operator"]["answeredMs"])
        expect(self.page.locator("#status")).to_contain_text(clock)

    def show_sources(self, *addresses):
        sources = self.view["sources"]["addresses"]
        sources[:] = [sources[0] | {"source": address} for address in addresses]
        self.refresh()

    def show_rules(self, *names):
        rules = self.view["rules"]
        rules[:] = [copy.deepcopy(rules[0]) | {"rule": name} for name in names]
        self.refresh()

    def selection(self):
        return self.page.evaluate("getSelection().toString()").strip()

    def focused_text(self):
        return self.page.evaluate("document.activeElement.textContent")

    def test_new_attacks_get_cards_while_a_command_is_selected(self):
        self.view["attacks"] = [attack("first", "192.0.2.1")]
        self.refresh()
        self.page.get_by_text("mitigations describe first").click()

        older = attack("first", "192.0.2.1", arriving={"packetsPerSecond": 777, "bitsPerSecond": 1}, message="A new line moves the command down.")
        self.view["attacks"] = [attack("second", "192.0.2.2"), older, attack("third", "192.0.2.3")]
        self.refresh()
        expect(self.page.locator(".attack h2")).to_contain_text(["192.0.2.2", "192.0.2.1", "192.0.2.3"])
        expect(self.page.locator(".attack").nth(1)).to_contain_text("777 packets/s")
        self.assertEqual(self.selection(), "kubectl sluice mitigations describe first")
        expect(self.page.locator("#status")).to_contain_text("Live ·")

    def test_a_selected_address_follows_its_row_and_outlasts_it(self):
        addresses = self.page.locator("#sources code")
        self.show_sources("192.0.2.1", "192.0.2.2", "192.0.2.3")
        addresses.nth(1).click()
        for order in [(2, 3, 1), (3, 1, 2), (4, 2, 1, 3)]:
            wanted = [f"192.0.2.{host}" for host in order]
            self.show_sources(*wanted)
            expect(addresses).to_have_text(wanted)
            self.assertEqual(self.selection(), "192.0.2.2")

        self.show_sources("192.0.2.9")
        expect(self.page.locator("#sources .gone code")).to_have_text("192.0.2.2")
        self.assertEqual(self.selection(), "192.0.2.2")
        self.page.get_by_role("heading", name="Sluice").click()
        self.refresh()
        expect(addresses).to_have_text(["192.0.2.9"])

    def test_the_page_says_so_while_a_selected_number_keeps_its_value(self):
        rule = self.view["rules"][0]
        total = self.page.locator("#rules td").last
        rule["packets"] = 111
        self.refresh()
        total.select_text()

        rule |= {"packets": 222, "bps": 333}
        self.refresh()
        self.assertEqual(self.selection(), "111")
        expect(self.page.locator("#rules")).to_contain_text("333")
        expect(self.page.locator("#status")).to_contain_text("Live, except the selection")

        self.page.get_by_role("heading", name="Sluice").click()
        self.refresh()
        expect(total).to_have_text("222")
        expect(self.page.locator("#status")).to_contain_text("Live ·")

    def test_the_keyboard_reaches_each_rule_and_the_next_table(self):
        self.show_rules("one", "two", "three")
        self.page.get_by_role("button", name="Pause").focus()
        for name in ["one", "two"]:
            self.page.keyboard.press("Tab")
            self.refresh()
            self.assertEqual(self.focused_text(), name)

        self.page.keyboard.press("Enter")
        self.show_rules("three", "one", "two")
        self.assertEqual(self.focused_text(), "two")
        expect(self.page.locator("#rules details[open] summary")).to_have_text("two")
        self.page.keyboard.press("Tab")
        self.refresh()
        expect(self.page.get_by_label("Group sources")).to_be_focused()

    def test_the_settings_outlast_a_reload(self):
        self.page.get_by_label("Filter tables").press_sequentially("no such row")
        self.page.get_by_label("Time range").select_option("15")
        self.page.get_by_label("Group sources").select_option("networks")
        self.page.reload()
        expect(self.page.locator("#rules")).to_contain_text("No row matches the filter.")
        expect(self.page.get_by_label("Time range")).to_have_value("15")
        expect(self.page.get_by_label("Group sources")).to_have_value("networks")

    def test_the_page_pauses_and_resumes(self):
        self.page.get_by_role("button", name="Pause").click()
        self.view["rules"][0]["rule"] = "later"
        self.view["timeMs"] += 1000
        for _ in range(2):
            self.page.wait_for_event("requestfinished")
        expect(self.page.locator("#status")).to_contain_text("Paused")
        expect(self.page.locator("#rules")).not_to_contain_text("later")
        self.page.get_by_role("button", name="Resume").click()
        expect(self.page.locator("#rules")).to_contain_text("later")

    def test_a_view_that_cannot_be_shown_is_not_called_live(self):
        with self.page.expect_event("pageerror"):
            self.view |= {"rules": None, "timeMs": self.view["timeMs"] + 1000}
        expect(self.page.locator("#status")).to_have_text("Out of date")
        self.errors.clear()

    def test_a_phone_shows_every_cell_whole(self):
        self.page.set_viewport_size(PHONE)
        self.view["attacks"] = [attack("active", LONG_ADDRESS), attack("ended", LONG_ADDRESS, startedMs=2, endedMs=9)]
        self.show_sources(LONG_ADDRESS)
        expect(self.page.locator("#ended")).to_contain_text(LONG_ADDRESS)
        self.assertEqual(self.page.evaluate(CUT_CELLS), [])
        self.assertEqual(self.page.evaluate("document.documentElement.scrollWidth"), PHONE["width"])

    def test_all_text_has_enough_contrast(self):
        rule = self.view["rules"][0]
        self.view["rules"] = [rule | {"verdict": name} for name in ["drop", "audited", "pass", "redirect", "count"]]
        self.view["attacks"] = [attack("active", "192.0.2.1", message="A message.")]
        self.refresh()
        for scheme in ["light", "dark"]:
            self.page.emulate_media(color_scheme=scheme)
            self.assertEqual(self.page.evaluate(FAINT_TEXTS), [], scheme)


if __name__ == "__main__":
    unittest.main()
