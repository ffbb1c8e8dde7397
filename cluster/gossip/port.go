package gossip

import (
	"cmp"
	"io"
	"log"

	"github.com/hashicorp/memberlist"
)

// Port is a port that is open for TCP and UDP, and that a Gossip can take over.
type Port struct {
	transport memberlist.Transport
	number    int
}

// PortOf returns a port on another network than the machine's.
func PortOf(transport memberlist.Transport, number int) *Port { return &Port{transport, number} }

// OpenPort opens host:port. Port 0 chooses one that is free for TCP, which can fail for UDP.
func OpenPort(address string) (*Port, error) {
	ip, port, err := split(address)
	if err != nil {
		return nil, err
	}
	t, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
		BindAddrs: []string{cmp.Or(ip, "0.0.0.0")}, BindPort: port, Logger: log.New(io.Discard, "", 0),
	})
	if err != nil {
		return nil, err
	}
	return PortOf(t, t.GetAutoBindPort()), nil
}

// Number returns the port number.
func (p *Port) Number() int { return p.number }

// Close closes a port that no Gossip is using.
func (p *Port) Close() error {
	closed := make(chan error)
	go func() { closed <- p.transport.Shutdown() }()
	for { // Shutdown waits until all that has arrived is received
		select {
		case err := <-closed:
			return err
		case conn := <-p.transport.StreamCh():
			_ = conn.Close()
		case <-p.transport.PacketCh():
		}
	}
}
