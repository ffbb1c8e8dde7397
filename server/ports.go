package server

import (
	"errors"
	"fmt"
	"net"
	"syscall"
)

// openPort opens a port of the node.
func openPort(address string) (net.Listener, error) {
	l, err := net.Listen("tcp", address)
	return l, explain(err)
}

// explain adds to an error what an operator has to change.
func explain(err error) error {
	switch {
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w: if the machine has a new address, change listen and advertise in the node configuration", err)
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w: stop the other program, or change listen in the node configuration", err)
	}
	return err
}
