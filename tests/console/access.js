// Logins, roles, address lists and the protection against other web sites.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const browser = require("./browser.js");
const { request, setup, url } = require("./cluster.js");

const { checkProblems, follow, logIn, openPage, screenshot, shows, submitToken } = browser;

/** @typedef {import("playwright-core").Page} Page */

/**
 * Posts a pause from within a page, and returns the status of the refusal, or 0 for a redirect.
 * @param {Page} page
 * @param {string} csrf
 */
function postPause(page, csrf) {
  const form = { csrf, target: "PAUSE_TARGET_JOB", name: "forged", minutes: "0" };
  return page.evaluate(async (form) => {
    const body = new URLSearchParams(form);
    return (await fetch("/console/pause", { method: "POST", body, redirect: "manual" })).status;
  }, form);
}

/** @param {Page} page */
function csrfToken(page) {
  return page.locator("[name=csrf]").first().inputValue();
}

async function wrongKeysAreRefusedLoggedAndLimited() {
  const page = await openPage();
  await page.goto(url("queues"));
  assert.equal((await submitToken(page, setup.tokens.app)).status(), 403);
  await shows(page, "main", "scope monitor, operator or admin");
  const statuses = [];
  for (let n = 0; n < 4; n++) statuses.push((await submitToken(page, "cvy_wrong")).status());
  assert.deepEqual(statuses, [401, 401, 401, 429]);
  assert.match(await request("log"), /login failed: client=127.0.0.1 protocol=api reason=invalid/);
  await submitToken(page, setup.tokens.max);
  assert.equal(page.url(), url("queues"));
  checkProblems(/status of (401|403|429) .*\/console\/login$/);
}

async function loggingOutEndsTheSession() {
  const page = await logIn("max", url("", { scheme: "https" }));
  const [cookie] = await page.context().cookies();
  assert.deepEqual([cookie.httpOnly, cookie.secure, cookie.sameSite], [true, true, "Lax"]);
  await follow(page, "button", "Log out");
  await page.context().addCookies([cookie]);
  await page.goto(url("", { scheme: "https" }));
  await shows(page, "h1", "Log in");
}

async function aRevokedKeyEndsItsSession() {
  const page = await logIn("leaver");
  await request("mtactl", "apikey", "revoke", "leaver");
  await page.getByText("Your session has ended").waitFor();
  await page.reload();
  await shows(page, "main", "Log in", "Your session has ended");
}

async function aMonitorCanOnlyRead() {
  const page = await logIn("max", url("queue?name=slow.test%2Fv1"));
  await shows(page, "main", "1 recipient waits", "this needs the role operator");
  assert.equal(await page.locator("main button:enabled").count(), 0);
  await shows(page, "main", "Pause needs the role operator");
  await screenshot(page, "monitor");
  for (const path of ["messages?job=spring", "suppression", "actions", "delete?name=*/*"]) {
    assert.equal((await page.goto(url(path)))?.status(), 403, path);
    await shows(page, "main", "this needs the role operator");
  }
  assert.equal(await postPause(page, await csrfToken(page)), 403);
  checkProblems(/status of 403 .*\/console\/(pause$|messages|suppression|actions|delete)/);
}

/**
 * Pushes a changed copy of the test's configuration.
 * @param {(text: string) => string} change
 */
async function push(change) {
  const file = `${setup.configFile}.changed`;
  fs.writeFileSync(file, change(fs.readFileSync(setup.configFile, "utf8")));
  await request("mtactl", "config", "push", file, "--force");
}

/** @param {string} level */
function grantToLoopback(level) {
  return push((text) => `http-access 127.0.0.1 ${level}\n${text}`);
}

async function anAddressListNeedsNoLogin() {
  const page = await openPage();
  await grantToLoopback("monitor");
  await page.goto(url("configuration"));
  await shows(page, "main", "Version 3", "log in to read the configuration");
  await grantToLoopback("operator");
  await page.goto(url("../ui/status"));
  await Promise.all([page.waitForURL(url("")), page.getByText("Console").click()]);
  await page.goto(url("queue?name=new.test/v1"));
  await follow(page, "button", "Retry now new.test/v1");
  assert.match(await request("mtactl", "show", "actions"), /web client 127.0.0.1 .*schedule/);
  checkProblems(/favicon.ico/);
}

async function otherSitesCannotAct() {
  const [session, address] = [await browser.asOperator("pauses"), await openPage()];
  await address.goto(url("pauses"));
  const addressToken = await csrfToken(address);
  assert.equal(await postPause(session, addressToken), 403);
  assert.equal(await postPause(address, ""), 403);
  await address.goto(url("suppression", { host: browser.FOREIGN_HOST }));
  await shows(address, "main", "This host name needs a login");
  // The form is redirected to the login page.
  assert.equal(await postPause(address, addressToken), 0);
  assert.doesNotMatch(await request("mtactl", "show", "pauses"), /forged/);
  assert.equal(await postPause(session, await csrfToken(session)), 0);
  assert.match(await request("mtactl", "resume", "job", "forged"), /resumed/i);
  checkProblems(/status of 403 .*\/console\/pause$/);
}

async function plaintextIsRedirectedByDefault() {
  // The login page does not poll, so only the navigation is redirected.
  const page = await browser.asOperator("login");
  await push((text) => text.replace("http-redirect-to-https no", ""));
  await page.goto(url("login"));
  assert.equal(page.url(), url("login", { scheme: "https" }));
  await push((text) => text);
}

module.exports = {
  wrongKeysAreRefusedLoggedAndLimited,
  loggingOutEndsTheSession,
  aRevokedKeyEndsItsSession,
  aMonitorCanOnlyRead,
  anAddressListNeedsNoLogin,
  otherSitesCannotAct,
  plaintextIsRedirectedByDefault,
};
