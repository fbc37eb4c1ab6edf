# The guest's backend, in Perl because the guest has no Node. Responses under /large/ are cacheable.
use IO::Socket::INET;
$SIG{CHLD} = 'IGNORE';
my $server = IO::Socket::INET->new(LocalAddr => '127.0.0.1:3000', Listen => 128, ReuseAddr => 1) or die $!;
while (1) {
  my $client = $server->accept or next;
  next if fork;
  local $/ = "\r\n\r\n";
  my $is_large = <$client> =~ m{^GET /large/};
  my $body = $is_large ? 'x' x (256 * 1024) : 'hello';
  my $lifetime = $is_large ? 'max-age=3600' : 'no-store';
  my $length = length $body;
  print $client "HTTP/1.1 200 OK\r\nConnection: close\r\nCache-Control: $lifetime\r\nContent-Length: $length\r\n\r\n$body";
  exit;
}
