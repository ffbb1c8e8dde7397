# Stands in for the control port of the swtpm at an address, to which each program connects first.
# Like the kernel's /dev/tpmrm0, it frees the sessions and objects of the previous program, because
# a TPM has room for only three.
use IO::Socket::INET;
my $control = IO::Socket::INET->new(LocalAddr => "$ARGV[0]:2322", Listen => 5) or die $@;
exit if fork;
my $flush_context = pack "nNN", 0x8001, 14, 0x165;
while (my $program = $control->accept) {
    sysread $program, my $request, 4096 or next;
    for my $handle (map { $_ .. $_ + 2 } 0x02000000, 0x03000000, 0x80000000) {
        my $tpm = IO::Socket::INET->new("$ARGV[0]:2321") or last;
        syswrite $tpm, $flush_context . pack "N", $handle;
        sysread $tpm, my $response, 4096;
    }
    syswrite $program, pack "N", 0;
}
