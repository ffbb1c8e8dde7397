package main

import (
	"context"
	"io"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// restore brings a secret back from a snapshot. It leaves other mounts alone, which G1 sees.
func (w *world) restore() (afterward func()) {
	c, ctx := w.primary, context.Background()
	put := func(value string) {
		once := client.WithIdempotencyKey(ctx, w.short(value))
		w.insist("write "+w.short(value)+" to the archive", func() error {
			_, err := c.anyNode().operator.KV("archive").Put(once, "secret", client.Object(fields{"value": value}))
			return err
		})
	}
	saved := w.newValue()
	put(saved)
	var snapshot []byte
	w.insist("save a snapshot", func() (err error) { snapshot, err = c.anyNode().saveSnapshot(); return err })
	w.checkContent("a snapshot", snapshot)
	put(w.newValue())
	w.pause()
	w.insist("restore the archive", func() error { return c.anyNode().restoreMount(snapshot, "archive") })
	w.count("work", "restore")
	var s *client.Secret
	w.insist("read the archive", func() (err error) { s, err = c.anyNode().operator.KV("archive").Get(ctx, "secret"); return err })
	w.check("G2", s.Field("value") == saved, "the archive has %s after a restore of %s", w.short(s.Field("value")), w.short(saved))
	return nil
}

const transferTime = time.Minute

func (n *node) saveSnapshot() (snapshot []byte, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), transferTime)
	defer cancel()
	stream, err := n.operator.Sys().SaveSnapshot(ctx, new(conclavev1.SaveSnapshotRequest))
	for err == nil {
		var chunk *conclavev1.SaveSnapshotResponse
		chunk, err = stream.Recv()
		snapshot = append(snapshot, chunk.GetData()...)
	}
	if err == io.EOF {
		return snapshot, nil
	}
	return nil, err
}

func (n *node) restoreMount(snapshot []byte, mount string) error {
	ctx, cancel := context.WithTimeout(context.Background(), transferTime)
	defer cancel()
	stream, err := n.operator.Sys().RestoreSnapshot(ctx)
	if err != nil {
		return err
	}
	_ = stream.Send(&conclavev1.RestoreSnapshotRequest{Mount: mount}) // after an error, the response says why
	for chunk := range slices.Chunk(snapshot, 256<<10) {
		_ = stream.Send(&conclavev1.RestoreSnapshotRequest{Data: chunk})
	}
	_, err = stream.CloseAndRecv()
	return err
}
