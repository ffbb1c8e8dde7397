//go:build linux

package testnet

import (
	"runtime"
	"testing"
)

// Networks were drawn at random and not held, so two clusters could get the same addresses.
func TestNetworkIsGivenOnce(t *testing.T) {
	network := Reserve()
	runtime.GC()
	if reserve(network) {
		t.Errorf("%s is reserved twice", network)
	}
}
