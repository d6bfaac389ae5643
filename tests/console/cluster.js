// The cluster that tests/tests/cluster/console.rs has started, and requests to that process.
const readline = require("node:readline");

/**
 * @type {{ports: number[], tokens: Record<string, string>, configFile: string, hostile: string,
 *   hostileWord: string}}
 */
const setup = JSON.parse(process.argv[2]);

const replies = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/**
 * @param {string[]} words
 * @returns {Promise<string>}
 */
async function request(...words) {
  process.stdout.write(`${JSON.stringify(words)}\n`);
  const reply = await replies.next();
  if (reply.done) {
    throw new Error(`the test has closed its pipe without answering ${words[0]}`);
  }
  return JSON.parse(reply.value);
}

/**
 * The URL of a page of the console.
 * @param {string} path
 */
function url(path, { node = 0, scheme = "http", host = "127.0.0.1" } = {}) {
  return `${scheme}://${host}:${setup.ports[node]}/console/${path}`;
}

module.exports = { setup, request, url };
