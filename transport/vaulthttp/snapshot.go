package vaulthttp

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxArchiving is how long an archive may be on its way.
const maxArchiving = time.Hour

// archive serves the endpoints whose bodies are archives: too long for a message, and no JSON.
func (x *exchange) archive(ctx context.Context, path string, gives bool) {
	r := new(core.Request)
	x.connection(r)
	err := x.headers(r)
	if r.WrapTTL != 0 {
		err = fault.New(fault.Invalid, "a snapshot cannot be response-wrapped")
	}
	if err != nil {
		x.fail(err)
		return
	}
	// Others have a minute for their request.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxArchiving)
	defer cancel()
	defer context.AfterFunc(x.r.Context(), cancel)()
	control := http.NewResponseController(x.w)
	_, _ = control.SetReadDeadline(time.Now().Add(maxArchiving)), control.SetWriteDeadline(time.Now().Add(maxArchiving))
	switch verb, _ := x.verb(); {
	case verb == engine.Read && gives:
		err = x.save(ctx, r, path)
	case verb == engine.Write:
		err = x.restore(ctx, r, path, !gives)
	default:
		err = errMethod
	}
	if err != nil {
		x.fail(err)
	}
}

// maxOmissions bounds what the error of an incomplete restore names.
const maxOmissions = 10

// restore reports omissions as an error, because Vault's clients show no body of a success. Vault's
// -force also skips a check of the keys.
func (x *exchange) restore(ctx context.Context, r *core.Request, path string, force bool) error {
	r.Ops = []core.Op{{Verb: engine.Write, Path: snapshot.RestorePath, Alias: &mount.Alias{Verb: engine.Write, Path: path}, Input: new(conclavev1.Nothing)}}
	out, err := x.Core.RestoreSnapshot(ctx, r, &snapshot.Request{Archive: x.r.Body, AllowRetiredKeys: force})
	if err != nil {
		return err
	}
	omitted := slices.Clone(out.Left)
	for _, s := range out.Secrets {
		if s.Action == snapshot.ActionSkip {
			omitted = append(omitted, s.Path+": "+s.Reason)
		}
	}
	if len(omitted) > 0 {
		return fault.New(fault.Precondition, "the snapshot was restored with omissions (%d), which 'conclave operator snapshot restore FILE --dry-run' lists: %s",
			out.Skipped+uint64(len(out.Left)), strings.Join(omitted[:min(len(omitted), maxOmissions)], ". "))
	}
	x.w.WriteHeader(http.StatusNoContent)
	return nil
}

// save answers an archive. Its client sees by the last file whether it is whole.
func (x *exchange) save(ctx context.Context, r *core.Request, path string) error {
	r.Ops = []core.Op{{Verb: engine.Read, Path: snapshot.SavePath, Alias: &mount.Alias{Verb: engine.Read, Path: path}, Input: new(conclavev1.Nothing)}}
	begun := &begun{ResponseWriter: x.w}
	packer := snapfile.NewPacker(begun)
	err := x.Core.SaveSnapshot(ctx, r, packer)
	if err == nil {
		err = packer.Close()
	}
	if err != nil && begun.has {
		x.Logger.Warn("a snapshot download was interrupted", "id", x.id, "cause", fault.Detail(err))
		return nil
	}
	return err
}

// begun notes whether an answer has begun, and names its kind.
type begun struct {
	http.ResponseWriter
	has bool
}

func (b *begun) Write(p []byte) (int, error) {
	if !b.has {
		b.has = true
		b.Header().Set("Content-Type", "application/gzip")
	}
	return b.ResponseWriter.Write(p)
}
