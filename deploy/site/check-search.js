// Usage: node check-search.js SITE_DIRECTORY
//
// Asks the built site's search worker typical questions, and checks which pages it finds.
const fs = require("node:fs");
const path = require("node:path");
const vm = require("node:vm");

// Each question must find its page among this many.
const FIRST = 3;
const QUESTIONS = {
  "Spamhaus listed": "how-to/monitoring.html",
  "yahoo deferring": "runbooks/provider-defers.html",
  "throttle gmail per IP": "how-to/rate-limits.html",
  "warm up new IP": "how-to/ip-warm-up.html",
  "rotate DKIM key": "how-to/dkim.html",
  "renew certificate": "how-to/tls.html",
  "migrate from pmta": "how-to/migrate-from-powermta.html",
  "k8s": "how-to/kubernetes.html",
  "mail is stuck": "runbooks/missing-mail.html",
  "disk full": "runbooks/disk-fills.html",
  "node down": "runbooks/node-down.html",
  "add a node": "how-to/cluster.html",
  "upgrade cluster": "how-to/upgrade.html",
  "restore backup": "how-to/backup-and-restore.html",
  "bill customers": "how-to/reports.html",
  "How do I add a customer?": "how-to/tenants.html",
  "HTTP API": "reference/http-api.html",
  "send mail over HTTP": "how-to/send-over-http.html",
  // The last word is still being typed.
  "bounce webho": "how-to/webhooks.html",
  "max-msg-rate": "reference/directives.html",
  "mtactl why": "reference/mtactl.html",
  "mtactl cluster upgrade --finish": "how-to/upgrade.html",
  "convoy_store_free_bytes": "reference/metrics.html",
  // A development page would match best, if the search included those.
  "run the tests": "how-to/doctor.html",
};

// The types of the theme's messages to its worker.
const SETUP = 0;
const QUERY = 2;

/**
 * Starts the site's search worker in this process, and returns a function that searches for pages.
 * @param {string} site
 * @returns {Promise<(question: string) => Promise<string[]>>}
 */
async function openSearch(site) {
  const workers = path.join(site, "assets/javascripts/workers");
  const name = fs.readdirSync(workers).find((file) => /^search\..*\.js$/.test(file));
  if (!name) throw new Error(`${workers} has no search worker`);

  /** @type {((event: {data: {type: number, data: unknown}}) => Promise<void>)[]} */
  const listeners = [];
  /** The matching sections, grouped by page. @type {{data: {items: {location: string}[][]}}} */
  let reply;
  Object.assign(globalThis, {
    self: globalThis,
    /** @type {(type: string, listener: (typeof listeners)[number]) => void} */
    addEventListener: (_type, listener) => listeners.push(listener),
    /** @param {typeof reply} message */
    postMessage: (message) => (reply = message),
  });
  vm.runInThisContext(fs.readFileSync(path.join(workers, name), "utf8"), { filename: name });
  const [send] = listeners;

  const index = JSON.parse(fs.readFileSync(path.join(site, "search/search_index.json"), "utf8"));
  await send({ data: { type: SETUP, data: { ...index, options: { suggest: false } } } });
  return async (question) => {
    await send({ data: { type: QUERY, data: question } });
    return reply.data.items.map(([best]) => best.location.split("#")[0]);
  };
}

async function main() {
  if (process.argv.length !== 3) throw new Error("usage: node check-search.js SITE_DIRECTORY");
  const search = await openSearch(process.argv[2]);
  const faults = [];
  for (const [question, expected] of Object.entries(QUESTIONS)) {
    const pages = await search(question);
    const first = pages.slice(0, FIRST);
    if (!first.includes(expected)) {
      faults.push(`"${question}" should find ${expected}, but finds [${first.join(", ")}]`);
    }
    const unwanted = pages.find((page) => page.startsWith("development/"));
    if (unwanted) faults.push(`"${question}" finds the development page ${unwanted}`);
  }
  // These prefixes together reach every word of the index that begins with a letter or a digit.
  for (const prefix of "abcdefghijklmnopqrstuvwxyz0123456789") {
    if ((await search(prefix)).length === 0) faults.push(`"${prefix}" finds nothing`);
  }
  for (const fault of faults) console.error(fault);
  if (faults.length > 0) process.exitCode = 1;
}

main().catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
