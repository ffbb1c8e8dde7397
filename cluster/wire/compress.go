package wire

import (
	"context"
	"io"
	"net"

	"github.com/klauspost/compress/zstd"
)

// Values are ciphertext and stay as long as they are. What shrinks are the sealed names, which
// transactions repeat as guards and which neighbours in a snapshot share.

// history is how far back a compressed stream refers, and so what it costs its receiver in memory.
const history = 256 << 10

// dial opens a stream to a member, on which what this end writes may be compressed.
func (t *Transport) dial(ctx context.Context, member, protocol string, compress bool) (net.Conn, error) {
	if !compress {
		return t.options.Network.Dial(ctx, member, protocol)
	}
	c, err := t.options.Network.Dial(ctx, member, protocol+compressed)
	if err != nil {
		return nil, err
	}
	encoder, err := zstd.NewWriter(c,
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(history), zstd.WithEncoderCRC(false))
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return &compressing{c, encoder}, nil
}

type compressing struct {
	net.Conn
	encoder *zstd.Encoder
}

func (c *compressing) Write(b []byte) (int, error) {
	n, err := c.encoder.Write(b)
	if err != nil {
		return n, err
	}
	return n, c.encoder.Flush()
}

// decompress returns the other end of a stream that dial compresses.
func decompress(c net.Conn) net.Conn { return &decompressing{Conn: c} }

type decompressing struct {
	net.Conn
	decoder io.Reader
}

func (d *decompressing) Read(b []byte) (int, error) {
	if d.decoder == nil {
		// With a concurrency of one it starts no goroutine, and needs no closing.
		decoder, err := zstd.NewReader(d.Conn, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(history))
		if err != nil {
			return 0, err
		}
		d.decoder = decoder
	}
	return d.decoder.Read(b)
}
