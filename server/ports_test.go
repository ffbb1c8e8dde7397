package server

import (
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
)

// A node whose machine had a new address ended without a word of what to do about it.
func TestErrorsOfPortsSayWhatToChange(t *testing.T) {
	t.Parallel()
	for errno, want := range map[syscall.Errno]string{
		syscall.EADDRNOTAVAIL: "change listen and advertise", syscall.EADDRINUSE: "stop the other program",
	} {
		err := &net.OpError{Op: "listen", Net: "tcp", Err: os.NewSyscallError("bind", errno)}
		if got := explain(err); !strings.Contains(got.Error(), want) {
			t.Errorf("got %v, want %q", got, want)
		}
	}
	if err := explain(nil); err != nil {
		t.Error(err)
	}
}
