package grpcapi

import (
	"errors"
	"io"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
)

// part is how much of an archive goes into one message.
const part = 256 << 10

func (s *sys) SaveSnapshot(_ *conclavev1.SaveSnapshotRequest, out grpc.ServerStreamingServer[conclavev1.SaveSnapshotResponse]) error {
	r, err := request(out.Context(), core.Op{Verb: engine.Read, Path: snapshot.SavePath, Input: new(conclavev1.Nothing)})
	if err != nil {
		return err
	}
	return s.Core.SaveSnapshot(out.Context(), r, parts{out})
}

// parts sends what is written.
type parts struct {
	out grpc.ServerStreamingServer[conclavev1.SaveSnapshotResponse]
}

func (p parts) Write(b []byte) (n int, err error) {
	for n < len(b) {
		next := b[n:min(n+part, len(b))]
		if err := p.out.Send(&conclavev1.SaveSnapshotResponse{Data: next}); err != nil {
			return n, err
		}
		n += len(next)
	}
	return n, nil
}

func (s *sys) RestoreSnapshot(in grpc.ClientStreamingServer[conclavev1.RestoreSnapshotRequest, conclavev1.RestoreSnapshotResponse]) error {
	r, err := request(in.Context(), core.Op{Verb: engine.Write, Path: snapshot.RestorePath, Input: new(conclavev1.Nothing)})
	if err != nil {
		return err
	}
	first, err := in.Recv()
	if err != nil && !errors.Is(err, io.EOF) { // an empty file is no archive, and hears so
		return err
	}
	if err := snapshot.CheckScope(first, r.Namespace); err != nil {
		return err
	}
	answer, err := s.Core.RestoreSnapshot(in.Context(), r, snapshot.NewRequest(first, snapshot.Chunks(first, in.Recv)))
	if err != nil {
		return err
	}
	return in.SendAndClose(answer)
}
