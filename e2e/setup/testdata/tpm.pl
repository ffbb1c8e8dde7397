# Relays TPM commands to the swtpm at an address. Like the kernel's /dev/tpmrm0, it frees the
# sessions and objects of the previous program, because a TPM has room for only three.
use IO::Socket::INET;
my $tpm = IO::Socket::INET->new($ARGV[0]) or die $@;
sub call { syswrite $tpm, shift; sysread $tpm, my $response, 4096; $response }
my $flush_context = pack "nNN", 0x8001, 14, 0x165;
call($flush_context . pack "N", $_) for map { $_ .. $_ + 2 } 0x02000000, 0x03000000, 0x80000000;
while (sysread STDIN, my $command, 4096) { syswrite STDOUT, call($command) }
