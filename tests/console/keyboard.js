// The console works without a mouse.
const assert = require("node:assert/strict");
const { asOperator, screenshot, shows } = require("./browser.js");
const { request } = require("./cluster.js");

/** @typedef {import("playwright-core").Page} Page */

/** @param {Page} page */
function focusedText(page) {
  return page.evaluate(() => document.activeElement?.textContent?.trim());
}

/**
 * Presses keys that lead to another page.
 * @param {Page} page
 * @param {string} keys
 */
async function navigate(page, keys) {
  await Promise.all([page.waitForEvent("load"), page.keyboard.type(keys)]);
}

async function shortcutsOpenPagesAndSearch() {
  const page = await asOperator("");
  await page.keyboard.press("?");
  await shows(page, "dialog[open]", "Keyboard shortcuts", "Providers");
  await screenshot(page, "keys");
  await page.keyboard.press("Escape");
  await navigate(page, "gd");
  await shows(page, "h1", "Floating addresses");
  await navigate(page, "gm");
  await navigate(page, "/gone10@good.test\n");
  await shows(page, ".timeline", "Bounced", "550 5.1.1 no such user");
}

async function theFocusSurvivesARefresh() {
  const page = await asOperator("queues");
  await page.keyboard.press("Tab");
  assert.equal(await focusedText(page), "Skip to content");
  for (const key of ["Enter", "Tab", "Tab", "Tab", "Tab"]) await page.keyboard.press(key);
  assert.equal(await focusedText(page), "busy.test/v1");
  await request("submit", "full@new.test");
  await page.getByRole("link", { name: "new.test/v1" }).waitFor();
  await navigate(page, "\n");
  await shows(page, "h1", "busy.test/v1");
}

module.exports = { shortcutsOpenPagesAndSearch, theFocusSurvivesARefresh };
