"""An input does nothing if its target has just moved or appeared, and a deliberate input always works.

Inputs go to coordinates or to the focus, because a locator would wait until its target takes them.
"""

import pytest
from playwright.sync_api import expect

from tests.browser.conftest import confirm

TOOLS = """{
    // A hold lasts until the test ends it, so that a slow machine still sends its input in time.
    const animate = Element.prototype.animate;
    const holds = [];
    Element.prototype.animate = function (frames, timing) {
        const animation = animate.call(this, frames, timing);
        if (timing.delay === 500) animation.playbackRate = 1e-4;
        holds.push(animation);
        return animation;
    };
    window.setInterval = () => {}; // Each tick would undo a movement, by drawing the button again.
    const frame = () => new Promise(requestAnimationFrame);
    window.paint = () => frame().then(frame);
    window.settle = async () => {
        await paint();
        for (const hold of holds.splice(0)) hold.finish();
    };
    // While `reached` is a list, a click on a button is noted there and has no effect.
    window.reached = null;
    document.addEventListener("click", (event) => {
        if (!reached) return;
        if (event.target.closest("button")) reached.push(event.target.closest("button"));
        event.preventDefault();
        event.stopPropagation();
    }, true);
}"""
MOVEMENTS = {
    "moved": """async (button) => {
        button.style.translate = button.style.translate ? "" : "0 -7px";
    }""",
    "appeared": """async (button) => {
        button.hidden = true;
        await paint();
        button.hidden = false;
    }""",
    "replaced": """async (button) => {
        const [parent, next] = [button.parentNode, button.nextSibling];
        button.remove();
        await paint();
        parent.insertBefore(button, next);
    }""",
    "uncovered": """async (button) => {
        const cover = document.body.appendChild(document.createElement("dialog"));
        cover.showModal();
        await paint();
        cover.close();
        cover.remove();
    }""",
    "relabelled": """async (button) => {
        button.ariaLabel = `${button.ariaLabel ?? button.textContent} x`;
    }""",
}
AIM = """(button) => {
    button.focus({ preventScroll: true });
    window.reached = [];
    const { x, y, width, height } = button.getBoundingClientRect();
    return [x + width / 2, y + height / 2];
}"""
IDLE = [f"idle-{number:02}" for number in range(30)]


@pytest.fixture(scope="module")
def site(daemons):
    jobs = [
        {"name": "broken", "command": "exit 1"},
        {"name": "fragile", "command": "exit 2"},
        {"name": "export", "params": {"REGION": {"default": "eu"}}},
        *({"name": name} for name in IDLE),
    ]
    node = daemons(*jobs)
    node.wait_until_ready()
    node.run("broken")
    return node


@pytest.fixture
def page(site, open_page):
    return open_page(site.url, script=TOOLS, has_touch=True)


def find_button(scope, name):
    return scope.get_by_role("button", name=name, exact=True)


def settle(target):
    """Wait for the target, and end all holds."""
    expect(target).to_be_visible()
    target.page.evaluate("settle()")
    return target


def send_inputs(page, point):
    """Try the three kinds of input, and return those that have reached a button."""
    inputs = {
        "keyboard": lambda: page.keyboard.press("Enter"),
        "mouse": lambda: page.mouse.click(*point),
        "touch": lambda: page.touchscreen.tap(*point),
    }
    arrived = []
    for name, send in inputs.items():
        send()
        if page.evaluate("reached.splice(0).length"):
            arrived.append(name)
    return arrived


def check_movements(button):
    page = button.page
    element = settle(button).element_handle()
    for name, move in MOVEMENTS.items():
        point = element.evaluate(
            f"async (button) => {{ await settle(); await ({move})(button); return ({AIM})(button) }}"
        )
        assert send_inputs(page, point) == [], name
    page.evaluate("settle()")
    assert send_inputs(page, point) == ["keyboard", "mouse", "touch"]
    page.evaluate("reached = null")
    return element


def test_no_kind_of_input_reaches_any_kind_of_action_after_any_kind_of_movement(site, page, mock_response):
    check_movements(find_button(page, "Pause broken"))

    settle(page.get_by_label("Select export")).check()
    check_movements(find_button(page.get_by_role("group", name="Selected jobs"), "Resume"))

    page.goto(f"{site.url}#/incidents")
    check_movements(find_button(page.locator("[data-name=broken]"), "Dismiss…"))

    page.goto(f"{site.url}#/jobs/job/idle-00/details")
    check_movements(find_button(page.locator("#drawer"), "Mute…")).click()

    mock_response(page, "mute", {"confirmed": False, "message": "this node only"})
    check_movements(find_button(page.get_by_role("dialog"), "Mute")).click()

    check_movements(find_button(page.locator("#toasts"), "Close"))


def test_a_row_that_a_new_cause_moves_resumes_nothing_and_a_scroll_by_hand_holds_nothing(site, page):
    site.request("POST", "pause", {"jobs": IDLE})
    page.goto(f"{site.url}#/jobs?filter=paused")
    expect(page.locator(".causes li")).to_have_count(1)
    resume = settle(find_button(page, "Resume idle-02"))
    point = resume.evaluate(AIM)
    site.run("fragile")
    expect(page.locator(".causes li")).to_have_count(2)
    page.keyboard.press("p")
    assert send_inputs(page, point) == []
    assert send_inputs(page, resume.evaluate(AIM)) == []
    resume.dispatch_event("click")  # as a screen reader does
    assert page.evaluate("reached.splice(0).length") == 1
    page.keyboard.press("Tab")
    assert send_inputs(page, point) == ["keyboard"]
    assert site.get("jobs/idle-02")["paused"]

    page.evaluate("settle().then(() => new Promise((resolve) => setTimeout(resolve, 600)))")  # Tab is a gesture too.
    page.evaluate("scrollBy(0, 52)")
    assert send_inputs(page, resume.evaluate(AIM)) == []
    page.evaluate("settle()")
    page.mouse.wheel(0, 104)
    page.wait_for_function("() => scrollY === 156")
    assert send_inputs(page, find_button(page, "Resume idle-08").evaluate(AIM)) == ["keyboard", "mouse", "touch"]


def test_a_second_or_repeated_input_confirms_no_form(site, page):
    dialog = page.get_by_role("dialog")
    settle(find_button(page, "Run export")).focus()
    page.keyboard.press("Enter")
    expect(page.get_by_label("REGION")).to_be_focused()
    page.keyboard.down("Enter")
    box = find_button(dialog, "Run").bounding_box()
    page.mouse.click(box["x"] + 9, box["y"] + 9)
    page.evaluate("settle()")
    for _ in range(3):
        page.keyboard.down("Enter")
    page.keyboard.up("Enter")
    expect(page.get_by_label("REGION")).to_be_focused()
    assert site.get("jobs/export")["history"] == []
    confirm(page, "Cancel")

    page.keyboard.press("Enter")  # Run has just been uncovered.
    expect(dialog).to_have_count(0)
    page.evaluate("settle()")
    page.keyboard.press("r")
    expect(page.get_by_label("REGION")).to_be_focused()
    page.keyboard.type("2\n")  # A person who types has seen the form.
    site.wait_for("jobs/export", lambda job: len(job["history"]) == 1)
