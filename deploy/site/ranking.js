// Ranks the results of the site's search. hook.py appends this file to the theme's search worker.
//
// The theme searches for each word as a prefix, which turns off lunr's stemming and stop words for
// the query: "deferring" misses "defers", and the "I" of a question matches every word with an i.
(() => {
  // The words of a group find each other.
  const SYNONYMS = [
    "ip address",
    "mail email message",
    "node server machine",
    "tenant customer",
    "campaign job newsletter",
    "provider isp gmail google yahoo aol microsoft outlook hotmail icloud",
    "blocklist blacklist dnsbl rbl spamhaus",
    "defer deferral tempfail greylist",
    "throttle limit",
    "reject refuse deny",
    "stuck delay late backlog",
    "delete remove purge cancel",
    "deliver delivery",
    "send sent submit",
    "bill invoice",
    "helo ehlo",
    "application app client",
    "inbound incoming",
    "outbound outgoing",
    "allow whitelist allowlist",
    "pause suspend stop",
    "create add generate",
    "rotate renew",
    "fail failure error broken",
    "damaged corrupt",
    "warm warmup",
    "tls ssl starttls",
    "certificate cert",
    "configuration config",
    "login auth authenticate",
    "console ui gui",
    "kubernetes k8s",
    "powermta pmta",
    "memory ram",
  ];
  const SYNONYM_WEIGHT = 0.5;
  const PREFIX_WEIGHT = 0.3;
  // The weight of a word that is missing from a section, but occurs elsewhere on its page.
  const PAGE_WEIGHT = 0.4;
  // The factor for a heading that is the whole query, such as the name of a directive.
  const HEADING_FACTOR = 20;

  const { lunr } = self;
  /** @param {string} word */
  const stem = (word) => lunr.stemmer(new lunr.Token(word)).toString();
  /** @param {string} location */
  const pageOf = (location) => location.split("#")[0];
  const synonyms = SYNONYMS.map((group) => group.split(" ").map(stem));
  /** The words of each section's heading, by its location. @type {Map<string, string>} */
  const headings = new Map();

  /**
   * The distinct words of a heading or a query, without the theme's markup and operators.
   * @param {string} text
   */
  function wordsOf(text) {
    const plain = text.toLowerCase().replace(/<\/?code>|&\w+;|[*+]/g, " ");
    return [...new Set(plain.split(lunr.tokenizer.separator).filter(Boolean))];
  }

  // The theme turns off the normalisation by length, so that the longest sections would win.
  lunr.Builder.prototype.b = function () {
    this._b = 0.5;
  };

  // lunr merges the nodes of its word graph that have the same key, but joins the labels and node
  // numbers in a key without a separator. With digits as labels, different nodes can share a key.
  // The graph then loses words and gains others, and a prefix query that reaches those throws.
  lunr.TokenSet.prototype.toString = function () {
    const edges = Object.entries(this.edges).map(([label, node]) => `${label}${node.id},`);
    return `${this.final} ${edges.sort().join("")}`;
  };

  // lunr reads a leading hyphen as an operator, and rejects a query such as "--dry-run".
  const { run } = lunr.QueryLexer.prototype;
  lunr.QueryLexer.prototype.run = function () {
    this.str = this.str.replace(/(^|\s)-+/g, (hyphens) => " ".repeat(hyphens.length));
    run.call(this);
  };

  /**
   * lunr's list of stop words has "down", "off" and "up", which matter in this manual.
   * @param {string} word
   */
  const isStopWord = (word) => !/^(down|off|up)$/.test(word) && !lunr.stopWordFilter(word);
  const { add } = lunr.Builder.prototype;
  lunr.Builder.prototype.add = function (section, attributes) {
    if (this.documentCount === 0) {
      /** @type {Lunr.Filter} */
      const filter = (token) => (isStopWord(token.toString()) ? undefined : token.update(stem));
      lunr.Pipeline.registerFunction(filter, "stems");
      this.pipeline.reset();
      this.pipeline.add(filter);
    }
    headings.set(section.location, wordsOf(section.title).join(" "));
    add.call(this, section, attributes);
  };

  /**
   * How rare a stem is: its inverse document frequency.
   * @param {Lunr.Index} index
   * @param {string} term
   */
  const rarity = (index, term) => lunr.idf(index.invertedIndex[term] ?? {}, headings.size);

  /**
   * The best match of a word in each section: by its stem, by a synonym, or as a prefix.
   * @param {Lunr.Index} index
   * @param {string} word
   * @param {boolean} mayBeIncomplete
   */
  function matchesOf(index, word, mayBeIncomplete) {
    const own = stem(word);
    const related = synonyms.filter((group) => group.includes(own)).flat();
    // A rare synonym must not outrank the common word that was typed.
    /** @param {string} term */
    const weightOf = (term) =>
      SYNONYM_WEIGHT * Math.min(1, rarity(index, own) / rarity(index, term));
    const weights = new Map(related.map((term) => [term, weightOf(term)])).set(own, 1);
    if (mayBeIncomplete || !(own in index.invertedIndex)) weights.set(`${word}*`, PREFIX_WEIGHT);

    /** @type {Map<string, Lunr.Match>} */
    const best = new Map();
    for (const [term, weight] of weights) {
      for (const match of index.query((query) => query.term(term, { usePipeline: false }))) {
        match.score *= weight;
        if (match.score > (best.get(match.ref)?.score ?? 0)) best.set(match.ref, match);
      }
    }
    return best;
  }

  lunr.Index.prototype.search = function (query) {
    const typed = wordsOf(query);
    const significant = typed.filter((word) => !isStopWord(word));
    const words = significant.length > 0 ? significant : typed;
    // The theme has put a plus sign before each word that was in quotation marks.
    const required = wordsOf((query.match(/(^| )\+\S+/g) ?? []).join(" "));

    const found = words.map((word) => {
      const sections = matchesOf(this, word, word === typed.at(-1));
      /** @type {Map<string, number>} */
      const pages = new Map();
      for (const { ref, score } of sections.values()) {
        pages.set(pageOf(ref), Math.max(score, pages.get(pageOf(ref)) ?? 0));
      }
      return { word, sections, pages };
    });

    const results = [];
    for (const ref of new Set(found.flatMap(({ sections }) => [...sections.keys()]))) {
      /** @param {(typeof found)[number]} matches */
      const isMissing = ({ word, sections }) => required.includes(word) && !sections.has(ref);
      if (found.some(isMissing)) continue;
      let score = 0;
      // The theme highlights these positions, and reports the words that begin no key as missing.
      const metadata = Object.create(null);
      const highlighted = new Set();
      for (const { word, sections, pages } of found) {
        const match = sections.get(ref);
        score += Math.max(match?.score ?? 0, PAGE_WEIGHT * (pages.get(pageOf(ref)) ?? 0));
        for (const [term, fields] of Object.entries(match?.matchData.metadata ?? {})) {
          metadata[`${word} ${term}`] = highlighted.has(term) ? {} : fields;
          highlighted.add(term);
        }
      }
      const heading = /** @type {string} */ (headings.get(ref));
      const names = [heading, heading.replace(/^mtactl /, "")];
      if (names.includes(typed.join(" "))) score *= HEADING_FACTOR;
      results.push({ ref, score, matchData: { metadata } });
    }
    return results;
  };
})();
