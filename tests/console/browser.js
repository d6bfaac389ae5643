// Starts Chromium, and opens pages that record every error, dialog and request to another origin.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { chromium } = require("playwright-core");
const { setup, url } = require("./cluster.js");

/** @typedef {import("playwright-core").Page} Page */

/** A name that is not the node's own, and that the browser resolves to loopback. */
const FOREIGN_HOST = "rebound.test";

const FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--no-proxy-server",
  `--host-resolver-rules=MAP ${FOREIGN_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`,
];

/** @type {string[]} */
const problems = [];

function findChromium() {
  const files = (process.env.PATH ?? "").split(":").map((place) => path.join(place, "chromium"));
  const found = files.find((file) => fs.existsSync(file));
  assert(found, "chromium is not on PATH: `make test-external` installs it");
  return found;
}

const launched = chromium.launch({ executablePath: findChromium(), args: FLAGS });

/** @param {Page} page */
function watch(page) {
  page.on("pageerror", (error) => problems.push(`script error: ${error.stack}`));
  page.on("dialog", (dialog) => {
    problems.push(`dialog: ${dialog.message()}`);
    dialog.dismiss();
  });
  page.on("console", (message) => {
    if (message.type() === "error") problems.push(`${message.text()} ${message.location().url}`);
  });
  page.on("request", (request) => {
    const target = new URL(request.url());
    const isOurs = setup.ports.includes(Number(target.port));
    const isSameOrigin = request.isNavigationRequest() || request.url().startsWith(origin(page));
    if (!isOurs || !isSameOrigin) problems.push(`request to ${target}`);
  });
}

/** @param {Page} page */
function origin(page) {
  return `${new URL(page.url()).origin}/console/`;
}

/** Opens a page in a browser profile of its own. */
async function openPage() {
  const options = { viewport: { width: 1360, height: 900 }, ignoreHTTPSErrors: true };
  const context = await (await launched).newContext(options);
  context.setDefaultTimeout(30000);
  context.on("page", watch);
  return context.newPage();
}

/**
 * Submits the login form with the keyboard, and returns the response to it.
 * @param {Page} page
 * @param {string} token
 */
async function submitToken(page, token) {
  await page.getByLabel("API key").fill(token);
  const posted = page.waitForResponse((response) => response.request().method() === "POST");
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  return posted;
}

/**
 * Opens a page as the holder of an API key.
 * @param {string} name
 */
async function logIn(name, start = url("")) {
  const page = await openPage();
  await page.goto(start);
  await submitToken(page, setup.tokens[name]);
  assert.equal(page.url(), start);
  return page;
}

/** @type {Page | undefined} */
let operatorPage;

/**
 * Shows a page to an operator. The scenarios share this tab, because opening one is slow.
 * @param {string} path
 */
async function asOperator(path) {
  operatorPage ??= await logIn("olga", url("tls"));
  await operatorPage.goto(url(path));
  return operatorPage;
}

/** Closes all tabs except the shared one. */
async function closePages() {
  const others = (await launched).contexts().filter((it) => it !== operatorPage?.context());
  await Promise.all(others.map((context) => context.close()));
}

/**
 * Clicks a link or button, and waits for the next page.
 * @param {Page} page
 * @param {"link" | "button"} role
 * @param {string} name
 */
async function follow(page, role, name) {
  const control = page.locator("main, header").getByRole(role, { name, exact: true });
  await Promise.all([page.waitForEvent("load"), control.click()]);
}

/**
 * Checks that an element has each of the texts now. Runs of white space count as one space.
 * @param {Page} page
 * @param {string} selector
 * @param {string[]} texts
 */
async function shows(page, selector, ...texts) {
  const shown = (await page.locator(selector).innerText()).replace(/\s+/g, " ");
  for (const text of texts) assert(shown.includes(text), `${page.url()} lacks "${text}": ${shown}`);
}

/**
 * Saves a screenshot if CONVOY_SCREENSHOTS names a directory.
 * @param {Page} page
 * @param {string} name
 */
async function screenshot(page, name) {
  const directory = process.env.CONVOY_SCREENSHOTS;
  if (directory) await page.screenshot({ path: `${directory}/${name}.png`, fullPage: true });
}

/** Fails if a problem was recorded since the last call, other than those that are expected. */
function checkProblems(expected = /^$/) {
  assert.deepEqual(problems.splice(0).filter((problem) => !expected.test(problem)), []);
}

module.exports = {
  FOREIGN_HOST,
  asOperator,
  checkProblems,
  closePages,
  follow,
  launched,
  logIn,
  openPage,
  screenshot,
  shows,
  submitToken,
};
