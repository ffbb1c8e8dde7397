package access

import (
	"net"
	"testing"

	"github.com/spf13/cobra"
)

// The third node of `conclave dev` listens at the usual port of the browser's way back.
func TestCallbackTakesAFreePort(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	_, taken, _ := net.SplitHostPort(other.Addr().String())
	if _, err := listenForBrowser(new(cobra.Command), taken, true); err == nil {
		t.Error("another port was taken than the one that was named")
	}
	l, err := listenForBrowser(new(cobra.Command), taken, false)
	if err != nil {
		t.Fatal(err)
	}
	_ = l.Close()
}
