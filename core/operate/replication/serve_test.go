package replication

import (
	"crypto/ed25519"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"testing/synctest"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// visit connects with a key and sends a message that never ends, byte by byte, often enough not to
// count as silent. It returns how to tell whether the connection is still served.
func visit(t *testing.T, s *Store, seed []byte) (served func() bool) {
	t.Helper()
	config, err := tlsConfig(seed, func(ed25519.PublicKey) bool { return true })
	check(t, err)
	near, far := net.Pipe()
	client, server, ended := tls.Client(near, config), tls.Server(far, config), make(chan struct{})
	go func() {
		defer close(ended)
		if server.Handshake() == nil {
			s.Serve(t.Context(), server)
		}
	}()
	check(t, client.Handshake())
	go func() { _, _ = io.Copy(io.Discard, client) }()
	go func() {
		_, err := client.Write([]byte{0, 0, 1, 0})
		for err == nil && sleep.For(t.Context(), silence/2) {
			_, err = client.Write([]byte{0})
		}
	}()
	synctest.Wait()
	return func() bool {
		synctest.Wait()
		select {
		case <-ended:
			return false
		default:
			return true
		}
	}
}

// While a pairing token was valid, anybody could hold any number of connections for ever.
func TestGuestsAreLimitedInNumberAndTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		partnerKey, guestKey := random(ed25519.SeedSize), random(ed25519.SeedSize)
		s, _ := newStore(t, keyring.New("test"), func(r *peerv1.PairRecord) { r.Role, r.PartnerKey = primary, publicOf(partnerKey) })
		var guests []func() bool
		for range maxGuests {
			guests = append(guests, visit(t, s, guestKey))
		}
		if visit(t, s, guestKey)() {
			t.Error("one guest too many is served")
		}
		partner := visit(t, s, partnerKey)
		for _, want := range []bool{true, false} {
			sleep.For(t.Context(), silence*5/4)
			for i, served := range guests {
				if served() != want {
					t.Errorf("guest %d is served: %v; want %v", i, !want, want)
				}
			}
		}
		if !partner() {
			t.Error("the limits of guests apply to the partner")
		}
		if !visit(t, s, guestKey)() {
			t.Error("the places of former guests are not free")
		}
	})
}
