package replication

import (
	"bytes"
	"compress/flate"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"math/big"
	"net"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Protocol names the link in ALPN on the peer port. It is TLS 1.3 with a hybrid key exchange, in
// which each side shows a self-signed certificate of the key that the other has pinned. Whoever has
// dialled sends a peerv1.LinkRequest and gets a peerv1.LinkResponse, in turns:
//
//	000001f4    length of what follows, big endian
//	...         the message, compressed by DEFLATE
const Protocol = "conclave/dr"

const (
	// silence is how long the other side may take to answer or to go on. It outlasts an election.
	silence = 6 * time.Second
	// maxMessage fits the changes of the largest entry of a log, and maxGreeting all that is said
	// before the clusters are paired.
	maxMessage  = 64 << 20
	maxGreeting = 64 << 10
)

func tlsConfig(seed []byte, takes func(ed25519.PublicKey) bool) (*tls.Config, error) {
	key, template := ed25519.NewKeyFromSeed(seed), &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true, NextProtos: []string{Protocol}, CurvePreferences: []tls.CurveID{tls.X25519MLKEM768},
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, ClientAuth: tls.RequireAnyClientCert,
		// The key is pinned, so neither names nor chains count.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if key := keyOf(s); key == nil || !takes(key) {
				return fault.New(fault.Denied, "the other cluster does not have the pairing key")
			}
			return nil
		},
	}, err
}

func keyOf(s tls.ConnectionState) ed25519.PublicKey {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	key, _ := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	return key
}

// conn is a link. It belongs to one goroutine.
type conn struct {
	net.Conn
	packer *flate.Writer
	// received counts bytes as they were sent.
	received int
}

func (c *conn) close() {
	if c != nil {
		_ = c.Close()
	}
}

// Read fails only when nothing arrives for a while, so that a slow link carries any message.
func (c *conn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(silence))
	n, err := c.Conn.Read(b)
	c.received += n
	return n, err
}

func (c *conn) send(m proto.Message) error {
	plain, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	frame := bytes.NewBuffer(make([]byte, 4, len(plain)+64))
	if c.packer == nil {
		c.packer, _ = flate.NewWriter(frame, flate.BestSpeed) // fails for unknown levels alone
	}
	c.packer.Reset(frame)
	_, _ = c.packer.Write(plain)
	if err := c.packer.Close(); err != nil {
		return err
	}
	binary.BigEndian.PutUint32(frame.Bytes(), uint32(frame.Len()-4))
	for frame.Len() > 0 && err == nil {
		_ = c.SetWriteDeadline(time.Now().Add(silence))
		_, err = c.Write(frame.Next(16 << 10))
	}
	return err
}

var errMessage = fault.New(fault.Invalid, "the other cluster sent a message that is too large or cannot be decoded")

// receive reads a message of at most so many bytes.
func receive(r io.Reader, m proto.Message, most int64) error {
	var header [4]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return err
	}
	size := int64(binary.BigEndian.Uint32(header[:]))
	if size > most {
		return errMessage
	}
	var packed bytes.Buffer
	if _, err := io.CopyN(&packed, r, size); err != nil {
		return err
	}
	plain, err := io.ReadAll(io.LimitReader(flate.NewReader(&packed), most+1))
	if err != nil || int64(len(plain)) > most || proto.Unmarshal(plain, m) != nil {
		return errMessage
	}
	return nil
}

// ask sends a request and returns the answer. After an error the link is of no use.
func (c *conn) ask(ctx context.Context, in *peerv1.LinkRequest) (*peerv1.LinkResponse, error) {
	defer context.AfterFunc(ctx, c.close)()
	out := new(peerv1.LinkResponse)
	if err := c.send(in); err != nil {
		return nil, err
	}
	if err := receive(c, out, maxMessage); err != nil {
		return nil, err
	}
	if out.ErrorKind != "" {
		return nil, fault.New(fault.ParseKind(out.ErrorKind), "%s", out.ErrorMessage)
	}
	return out, nil
}

// Dial opens a TCP connection.
type Dial func(ctx context.Context, address string) (net.Conn, error)

// connect opens a TLS connection to a node of the other cluster.
func (s *Store) connect(ctx context.Context, address string, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, silence)
	defer cancel()
	raw, err := s.dialTCP(ctx, address)
	if err != nil {
		return nil, err
	}
	config = config.Clone()
	config.ServerName, _, _ = net.SplitHostPort(address) // a load balancer may route by it
	c := tls.Client(raw, config)
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return c, nil
}

// dial asks all addresses at once, and returns the link to the first that answers: the leader.
func (s *Store) dial(ctx context.Context, seed []byte, pinned ed25519.PublicKey, addresses []string, hello *peerv1.LinkRequest) (*conn, *peerv1.LinkResponse, error) {
	config, err := tlsConfig(seed, func(key ed25519.PublicKey) bool { return key.Equal(pinned) })
	if err != nil {
		return nil, nil, err
	}
	type attempt struct {
		*conn
		out *peerv1.LinkResponse
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	attempts := make(chan attempt, len(addresses))
	for _, address := range addresses {
		go func() {
			var a attempt
			defer func() { attempts <- a }()
			c, err := s.connect(ctx, address, config)
			if a.err = err; err == nil {
				a.conn = &conn{Conn: c}
				a.out, a.err = a.ask(ctx, hello)
			}
		}()
	}
	var won attempt
	err = fault.New(fault.Unavailable, "the other cluster has no address")
	for i := range addresses {
		a := <-attempts
		if a.err == nil && won.conn == nil {
			won = a
			cancel()
			continue
		}
		a.close()
		if i == 0 || fault.Is(err, fault.Unavailable) { // what nodes say that do not lead tells the least
			err = a.err
		}
	}
	if won.conn == nil {
		return nil, nil, err
	}
	return won.conn, won.out, nil
}

// explain says what is wrong with the link. Errors of the network name addresses and no secret.
func explain(err error) string {
	if f, ok := errors.AsType[*fault.Error](err); ok {
		return f.Msg
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return "the other cluster rejected the connection: it is sealed, or the pairing or its token is revoked, used or expired"
	}
	return err.Error()
}
