package snapshot

import (
	"context"
	"io"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A node that does not lead forwards a restore like any write, but without the snapshot. The leader
// authorizes the caller and then reads the snapshot from that node, part by part.

const partSize = 1 << 20

// upload is a snapshot that a client is sending to this node.
type upload struct {
	wanted chan chan<- *peerv1.UploadPart
	done   chan struct{}
}

// Offer lets the leader read a file while relay runs, under the name that relay gets. Only the
// calling goroutine reads the file.
func (s *Store) Offer(file io.Reader, relay func(name string)) {
	name, u := state.NewID(), &upload{make(chan chan<- *peerv1.UploadPart), make(chan struct{})}
	s.uploads.Store(name, u)
	defer s.uploads.Delete(name)
	go func() {
		defer close(u.done)
		relay(name)
	}()
	for {
		select {
		case <-u.done:
			return
		case to := <-u.wanted:
			data, err := io.ReadAll(io.LimitReader(file, partSize))
			to <- &peerv1.UploadPart{Data: data, Last: len(data) < partSize, Failed: err != nil}
		}
	}
}

// answer gives the leader the next part of an upload.
func (s *Store) answer(ctx context.Context, message proto.Message) proto.Message {
	request, ok := message.(*peerv1.UploadPartRequest)
	if !ok {
		return nil
	}
	if found, ok := s.uploads.Load(request.Upload); ok {
		u, part := found.(*upload), make(chan *peerv1.UploadPart, 1)
		select {
		case u.wanted <- part:
			select {
			case p := <-part:
				return p
			case <-ctx.Done():
			}
		case <-u.done:
		case <-ctx.Done():
		}
	}
	return &peerv1.UploadPart{Failed: true}
}

// Fetch returns the reader of an upload at another node. Ask sends a message to that node.
func Fetch(name string, ask func(proto.Message) (proto.Message, error)) io.Reader {
	return &fetched{name: name, ask: ask, part: new(peerv1.UploadPart)}
}

type fetched struct {
	name string
	ask  func(proto.Message) (proto.Message, error)
	part *peerv1.UploadPart
	err  error
}

func (f *fetched) Read(b []byte) (int, error) {
	for f.err == nil && len(f.part.Data) == 0 {
		if f.part.Last {
			return 0, io.EOF
		}
		answer, err := f.ask(&peerv1.UploadPartRequest{Upload: f.name})
		if f.part, _ = answer.(*peerv1.UploadPart); err != nil || f.part == nil || f.part.Failed {
			f.err = fault.Wrap(err, fault.Unavailable, "the upload of the snapshot was interrupted; try again")
		}
	}
	if f.err != nil {
		return 0, f.err
	}
	n := copy(b, f.part.Data)
	f.part.Data = f.part.Data[n:]
	return n, nil
}
