# Evaluates DMARC with Mail::DMARC, which implements RFC 7489 with the public suffix list.
#
# verdicts.pl PORT CASE...
#
# PORT is that of a name server on 127.0.0.1. A case is `AUTHOR spf|dkim DOMAIN`, where DOMAIN is
# the one identifier that has passed. Prints the result and the disposition of each case.

use strict;
use warnings;

use Mail::DMARC::PurePerl;
use Net::DNS::Resolver;

my ( $port, @cases ) = @ARGV;
my $resolver = Net::DNS::Resolver->new( nameservers => ['127.0.0.1'], port => $port );

for my $case (@cases) {
    my ( $author, $mechanism, $domain ) = split q{ }, $case;
    my $dmarc = Mail::DMARC::PurePerl->new;
    $dmarc->set_resolver($resolver);
    $dmarc->source_ip('192.0.2.1');
    $dmarc->header_from($author);
    my $spf = $mechanism eq 'spf' ? 'pass' : 'none';
    $dmarc->spf( [ { scope => 'mfrom', domain => $domain, result => $spf } ] );
    $dmarc->dkim( [ { domain => $domain, selector => 's', result => 'pass' } ] )
      if $mechanism eq 'dkim';
    my $result = $dmarc->validate;
    print $result->result, q{ }, $result->disposition, "\n";
}
