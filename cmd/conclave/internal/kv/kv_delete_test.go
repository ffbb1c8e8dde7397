package kv

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
)

// countingDeleter fails the first batch and the first deletion of "s3" with an error, if it has
// one.
type countingDeleter struct {
	deleter
	failure          error
	batches, singles int
}

func (d *countingDeleter) Unversioned() bool { return false }

func (d *countingDeleter) BatchWrite(context.Context, *client.Batch) ([]client.Version, error) {
	d.batches++
	if d.batches == 1 {
		return nil, d.failure
	}
	return nil, nil
}

func (d *countingDeleter) Delete(_ context.Context, path string, _ ...uint32) (err error) {
	d.singles++
	if path == "s3" {
		err, d.failure = d.failure, nil
	}
	return err
}

// Each secret took a request of its own.
func TestRecursiveDeletionUsesBatches(t *testing.T) {
	t.Parallel()
	var all []doomed
	for i := range 1000 {
		all = append(all, doomed{fmt.Sprint("s", i), fmt.Sprint("s", i), 1})
	}
	for failure, want := range map[error]string{
		nil:                    "4 batches, 0 singles: <nil>",
		client.ErrPrecondition: "4 batches, 257 singles: <nil>",
		client.ErrDenied:       "1 batches, 4 singles: deleted 3 of 1000 secrets, then failed at s3",
	} {
		d := &countingDeleter{failure: failure}
		err := removeAll(t.Context(), d, all)
		if got := fmt.Sprintf("%d batches, %d singles: %v", d.batches, d.singles, err); !strings.HasPrefix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
