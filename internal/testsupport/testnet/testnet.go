// Package testnet gives tests loopback addresses of their own, for nodes that must know their ports
// before they start and keep them over a restart.
package testnet

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// held keeps the garbage collector from closing the reservations.
var held sync.Map

// Reserve returns the first three numbers of addresses that no other caller gets, in any process,
// while this one lives. Where none can be bound it returns some all the same, and whoever listens
// there learns why.
func Reserve() (network string) {
	for range 100 {
		if network = fmt.Sprintf("127.%d.%d", 1+rand.IntN(254), rand.IntN(256)); reserve(network) {
			break
		}
	}
	return network
}

// Claim reserves a certain network, and reports whether this process now has it.
func Claim(network string) bool {
	_, isHeld := held.Load(network)
	return isHeld || reserve(network)
}

func reserve(network string) bool {
	socket, err := net.ListenPacket("udp", network+".254:8214")
	if err == nil {
		held.Store(network, socket)
	}
	return err == nil
}
