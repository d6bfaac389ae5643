// The parts of lunr that ranking.js uses. Several are internal, so that @types/lunr lacks them.
declare namespace Lunr {
  interface Token {
    toString(): string;
    update(change: (word: string) => string): Token;
  }

  type Filter = (token: Token) => Token | undefined;

  interface Builder {
    _b: number;
    documentCount: number;
    pipeline: { reset(): void; add(filter: Filter): void };
    b(this: Builder): void;
    add(this: Builder, section: { location: string; title: string }, attributes: object): void;
  }

  interface TokenSet {
    id: number;
    final: boolean;
    edges: Record<string, TokenSet>;
    toString(this: TokenSet): string;
  }

  interface QueryLexer {
    str: string;
    run(this: QueryLexer): void;
  }

  interface Query {
    term(term: string, options: { usePipeline: boolean }): Query;
  }

  interface Match {
    ref: string;
    score: number;
    matchData: { metadata: Record<string, object> };
  }

  interface Index {
    invertedIndex: Record<string, object | undefined>;
    query(build: (query: Query) => void): Match[];
    search(this: Index, query: string): Match[];
  }
}

// The theme's search worker defines this global.
declare var lunr: {
  Builder: { prototype: Lunr.Builder };
  Index: { prototype: Lunr.Index };
  QueryLexer: { prototype: Lunr.QueryLexer };
  Pipeline: { registerFunction(filter: Lunr.Filter, label: string): void };
  Token: new (word: string) => Lunr.Token;
  TokenSet: { prototype: Lunr.TokenSet };
  tokenizer: { separator: RegExp };
  idf(posting: object, documentCount: number): number;
  stemmer(token: Lunr.Token): Lunr.Token;
  stopWordFilter(word: string): string | undefined;
};
