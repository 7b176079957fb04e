"""What must hold in every view."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from harness.waiting import until

if TYPE_CHECKING:
    from playwright.sync_api import Page

# A word that is longer than this may not fit in a line. A number and its unit are joined by a no-break space.
BROKEN_WORDS = r"""() => {
    const broken = [];
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
        if (texts.currentNode.parentElement.closest("pre")) continue;
        for (const word of texts.currentNode.data.matchAll(/[\w.,\u00a0]+/g)) {
            const range = new Range();
            range.setStart(texts.currentNode, word.index);
            range.setEnd(texts.currentNode, word.index + word[0].length);
            const lines = new Set([...range.getClientRects()].filter((box) => box.width > 0).map((box) => box.top));
            if (lines.size > 1 && word[0].length <= 30) broken.push(word[0]);
        }
    }
    return broken;
}"""


def check_layout(page: Page) -> None:
    assert not re.search(r"undefined|NaN|\[object", page.inner_text("body")), page.url
    assert page.locator("img").count() == 0, f"names and records are shown as text in {page.url}"
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"nothing is wider than the screen in {page.url}"
    broken = page.evaluate(BROKEN_WORDS)
    assert broken == [], f"{broken} are broken in {page.url}"


def wait_for_texts(page: Page, selector: str, expected: list[str]) -> None:
    texts = page.locator(selector).all_inner_texts
    until(lambda: f"{texts()} are {expected}", lambda: texts() == expected, 90, 0.2)
