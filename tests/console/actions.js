// Actions take effect on the whole cluster, and another node's action log names their author.
const assert = require("node:assert/strict");
const { asOperator, follow, logIn, screenshot, shows } = require("./browser.js");
const { request, setup, url } = require("./cluster.js");

/**
 * Checks that the newest entry of the action log is by the key `olga`, and matches `command`.
 * @param {RegExp} command
 * @param {string[]} options
 */
async function isLogged(command, ...options) {
  const reply = await request("mtactl", "--json", "show", "actions", "--maxitems=1", ...options);
  const [newest] = JSON.parse(reply).data.action;
  assert.equal(newest.by, "API key olga");
  assert.match(newest.command, command);
}

async function aQueueIsPausedAndResumed() {
  const page = await asOperator("queue?name=busy.test%2Fv1");
  await page.getByLabel("Reason").fill(setup.hostile);
  await page.getByLabel("Duration").selectOption("1 hour");
  await follow(page, "button", "Pause");
  await shows(page, "main", "Paused busy.test/v1.", "paused by API key olga", setup.hostile);
  await screenshot(page, "paused");
  await isLogged(/^pause queue busy.test\/v1 --for 3600s/);
  await follow(page, "button", "Resume busy.test/v1");
  await isLogged(/^resume queue busy.test\/v1/);
  await page.goto(url("pauses"));
  await follow(page, "button", `Resume old${setup.hostileWord}`);
  await shows(page, "main", "Nothing is paused.");
  await page.getByLabel("Name or pattern").fill("no pattern");
  await follow(page, "button", "Pause");
  await shows(page, "#result.critical", "is not a queue pattern");
  assert.equal(await page.getByLabel("Name or pattern").inputValue(), "no pattern");
  await page.getByLabel("Name or pattern").fill("busy.tset");
  await follow(page, "button", "Pause");
  await shows(page, "#result.warning", "No queued mail matches");
  await follow(page, "button", "Resume busy.tset/*");
}

async function aFindingLeadsToItsCauseAndIsSilenced() {
  await request("mtactl", "disable", "source", "127.0.0.11", "busy.test/*");
  const monitor = await logIn("max", url("findings"));
  await monitor.getByText("SourceBlocked 127.0.0.11").waitFor();
  assert.equal(await monitor.locator("main button:enabled").count(), 0);
  const page = await asOperator("findings");
  await follow(page, "button", "Silence SourceBlocked 127.0.0.11 for 1 hour");
  await shows(page, "#result", "Silenced SourceBlocked 127.0.0.11 for 1h.");
  await shows(page, "#silences", "127.0.0.11 API key olga");
  await isLogged(/^notify silence SourceBlocked --subject 127.0.0.11 --for 3600s/);
  await screenshot(page, "silenced");
  await follow(page, "button", "End silence SourceBlocked");
  assert.equal(await page.locator("#silences").count(), 0);
  await page.locator("main a[href$='sources?find=127.0.0.11']").click();
  await page.getByText("Disabled for busy.test/*").waitFor();
  await request("mtactl", "enable", "source", "127.0.0.11", "busy.test/*");
}

async function obstaclesAreRemovedFromTheDiagnosis() {
  const page = await asOperator("queue?name=slow.test%2Fv1");
  await follow(page, "button", "Enable slow.test/*");
  await isLogged(/^enable source 127.0.0.12/);
  await follow(page, "button", "End back-off slow.test/v1");
  await shows(page, "#result", "slow.test/v1 is in normal mode.");
  await isLogged(/^set queue .*normal/);
}

async function aDeletionRemovesTheMailThatItCounted() {
  const page = await asOperator("queue?name=busy.test%2Fv1");
  await follow(page, "link", "Delete mail busy.test/v1");
  await request("submit", "full-late@busy.test");
  await follow(page, "button", "Delete 28 recipients");
  await shows(page, "#result", "28 recipient(s) deleted.");
  await shows(page, "#recipients", "full-late@busy.test");
  await isLogged(/^delete .*busy.test\/v1/);
}

async function aTenantIsSuspendedAndResumed() {
  const page = await asOperator("tenants");
  await follow(page, "link", "Suspend acme");
  await shows(page, "main", "Suspend acme and hold its 0 queued recipients?");
  await follow(page, "button", "Suspend acme");
  await shows(page, "table", "Suspended");
  await isLogged(/^tenant suspend acme/);
  await request("mtactl", "pause", "tenant", "acme");
  await follow(page, "button", "Resume acme");
  await shows(page, "main", "Still restricted by the pause of tenant acme", "Paused");
  await request("mtactl", "resume", "tenant", "acme");
}

async function anAddressIsSuppressedAndRemoved() {
  const page = await asOperator("suppression?tenant=acme");
  await page.getByLabel("Address to suppress").fill("left@good.test");
  await follow(page, "button", "Suppress");
  await isLogged(/^suppress add .*left@good.test/, "--suppressions");
  await page.goto(url("suppression?address=@good.test"));
  await shows(page, "table", "Global", "acme");
  await request("mtactl", "suppress", "add", "dead@other.test", "--source", "bounce");
  await page.goto(url("suppression?address=Dee <dead@other.test>"));
  await page.getByLabel("Address to suppress").fill("dead@other.test");
  await follow(page, "button", "Suppress");
  await shows(page, "table", "manual", "bounce");
  await page.goto(url("suppression?tenant=acme"));
  await follow(page, "link", "Remove left@good.test");
  await shows(page, "main", "from the list of acme?", "stays on the global list");
  await screenshot(page, "removal");
  await follow(page, "button", "Remove 1 entry");
  await shows(page, "main", "Removed left@good.test", "No entries.");
}

async function aUserIsStoppedAndRestored() {
  const page = await logIn("ada", url("credentials"));
  await follow(page, "link", "Revoke shop");
  await follow(page, "button", "Revoke shop");
  await shows(page, "#users", "Revoked", "Delete mail");
  await page.goto(url("pauses"));
  await page.getByLabel("Kind").selectOption("User");
  await page.getByLabel("Name or pattern").fill("shop");
  await follow(page, "button", "Pause");
  await shows(page, "#pauses", "shop user API key ada", "Delete mail");
  await page.goto(url("credentials"));
  await follow(page, "button", "Restore shop");
  await shows(page, "main", "its mail is still paused", "Paused");
  await page.goto(url("pauses"));
  await follow(page, "button", "Resume shop");
  await shows(page, "main", "Nothing is paused.");
}

async function aKeyIsRevokedOnlyByAnAdministrator() {
  const operator = await asOperator("credentials");
  assert.equal(await operator.getByText("Revoke…").count(), 0);
  assert(!(await operator.content()).includes("cvy_"));
  const page = await logIn("ada", url("credentials"));
  await follow(page, "link", "Revoke old");
  await follow(page, "button", "Revoke old");
  await shows(page, "#api-keys", "old Revoked", "olga Active");
  await follow(page, "link", "Delete mail old");
  await shows(page, "main", "Delete 0 recipients of the API key old?");
}

async function aRowStaysUnderThePointerAndItsNameIsNoPattern() {
  const names = ["5* hotels", "5 star hotels", "promo", "Promo", "*", setup.hostileWord];
  await request("mtactl", "pause", "queue", "rows.test/*");
  for (const name of names) await request("submit", "ann@rows.test", name);
  const page = await asOperator("jobs");
  const button = page.getByRole("button", { name: "Pause promo", exact: true });
  await button.hover();
  const before = await button.boundingBox();
  for (const name of ["big", "big", "big"]) await request("submit", "bob@rows.test", name);
  await page.getByRole("link", { name: "big", exact: true }).waitFor();
  assert.equal((await button.boundingBox())?.y, before?.y);
  await shows(page, "#jobs", "Queue paused");

  /** @returns {Promise<{id: string, paused: boolean}[]>} */
  const jobs = async () => JSON.parse(await request("mtactl", "--json", "show", "jobs")).data.job;
  for (const name of names) {
    await follow(page, "button", `Pause ${name}`);
    assert.deepEqual((await jobs()).filter((job) => job.paused).map((job) => job.id), [name]);
    await follow(page, "button", `Resume ${name}`);
    const others = (await jobs()).map((job) => job.id).filter((id) => id !== name);
    await follow(page, "link", `Delete ${name}`);
    await follow(page, "button", "Delete 1 recipient");
    assert.deepEqual((await jobs()).map((job) => job.id), others);
  }
  await page.goto(url(`messages?rcpt=${encodeURIComponent("Bob <bob@rows.test>")}`));
  await shows(page, ".timeline >> nth=0", "Waits", "paused");
  await request("mtactl", "resume", "queue", "rows.test/*");
}

async function aHoldIsReleasedOrConfirmed() {
  const hold = () => request("mtactl", "wave", "hold", "busy.test", "--reply", "mailbox is full");
  await hold();
  const page = await asOperator("queue?name=busy.test%2Fv1");
  await page.getByRole("button", { name: /^Release hold/ }).click();
  await page.getByText("Released the hold.").waitFor();
  await hold();
  await page.reload();
  await page.getByRole("link", { name: /^Confirm hold/ }).click();
  await page.getByText("What is refused again bounces").waitFor();
  await follow(page, "button", "Confirm and bounce");
  await shows(page, "#result", "Confirmed the hold.");
}

module.exports = {
  aQueueIsPausedAndResumed,
  aFindingLeadsToItsCauseAndIsSilenced,
  obstaclesAreRemovedFromTheDiagnosis,
  aDeletionRemovesTheMailThatItCounted,
  aTenantIsSuspendedAndResumed,
  anAddressIsSuppressedAndRemoved,
  aUserIsStoppedAndRestored,
  aKeyIsRevokedOnlyByAnAdministrator,
  aRowStaysUnderThePointerAndItsNameIsNoPattern,
  aHoldIsReleasedOrConfirmed,
};
