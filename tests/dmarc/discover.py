"""Finds DMARC records with checkdmarc, which implements the DNS tree walk of RFC 9989.

discover.py PORT DOMAIN...

PORT is that of a name server on 127.0.0.1. Prints, for each domain, the domain whose record
applies, or an empty line.
"""

import sys

from checkdmarc.dmarc import DMARCRecordNotFound, query_dmarc_record
from dns.resolver import Resolver


def location(domain: str, resolver: Resolver) -> str:
    try:
        return query_dmarc_record(domain, resolver=resolver)["location"]
    except DMARCRecordNotFound:
        return ""


def main() -> None:
    resolver = Resolver(configure=False)
    resolver.port = int(sys.argv[1])
    resolver.nameservers = ["127.0.0.1"]
    for domain in sys.argv[2:]:
        print(location(domain, resolver))


if __name__ == "__main__":
    main()
