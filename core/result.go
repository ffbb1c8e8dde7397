package core

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// responsePrefix holds the answers of writes that carried an idempotency key.
	responsePrefix = "core/answers/"
	// maxResponses bounds the answers of one identity. The oldest go first.
	maxResponses = 10_000
)

// Result is the answer to one operation.
type Result struct {
	Output proto.Message
	Err    error
	// Warnings are what the caller should know although the operation has succeeded.
	Warnings []string
}

// surplusResponses finds the stored responses that an identity has too many of. It runs every two
// seconds, so it only counts those of the other identities.
func surplusResponses(v *state.View, now time.Time) (found []string) {
	if v.Count(responsePrefix) <= maxResponses {
		return nil
	}
	for prefix := nextResponsePrefix(v, ""); prefix != ""; prefix = nextResponsePrefix(v, prefix) {
		if v.Count(prefix) > maxResponses {
			found = append(found, oldestResponses(v, prefix, now)...)
		}
	}
	return found
}

// nextResponsePrefix returns the prefix of the next identity's responses, or "" after the last.
func nextResponsePrefix(v *state.View, previous string) string {
	if previous != "" {
		previous += "\xff"
	}
	for path := range v.Scan(responsePrefix, previous) {
		id, _, _ := strings.Cut(path[len(responsePrefix):], "/")
		return responsePrefix + id + "/"
	}
	return ""
}

// oldestResponses returns the unexpired responses of one identity that exceed the limit.
func oldestResponses(v *state.View, prefix string, now time.Time) (paths []string) {
	type response struct {
		path     string
		revision uint64
	}
	all := make([]response, 0, v.Count(prefix))
	for path, index := range v.Scan(prefix, "") {
		if index.Expires > now.Unix() {
			all = append(all, response{path, v.RevisionOf(path)})
		}
	}
	slices.SortFunc(all, func(a, b response) int { return cmp.Compare(a.revision, b.revision) })
	for _, r := range all[:max(len(all)-maxResponses, 0)] {
		paths = append(paths, r.path)
	}
	return paths
}

// encodeResults encodes results.
func encodeResults(results []Result) *peerv1.ForwardResponse {
	out := &peerv1.ForwardResponse{Results: make([]*peerv1.ForwardResponse_Result, len(results))}
	for i, r := range results {
		w := new(peerv1.ForwardResponse_Result)
		if r.Err != nil {
			e := fault.From(r.Err)
			w.ErrorKind, w.ErrorMessage, w.RetryAfterMs, w.ErrorData = e.Kind.String(), e.Msg, uint32(e.After.Milliseconds()), e.Data
			w.ErrorCode, w.ErrorDetails = string(e.Code), e.Details
		} else if r.Output != nil {
			w.Output, _ = anypb.New(r.Output)
		}
		w.Warnings = r.Warnings
		out.Results[i] = w
	}
	return out
}

// decodeResults decodes the results of so many operations.
func decodeResults(w *peerv1.ForwardResponse, want int) ([]Result, error) {
	if len(w.Results) != want {
		return nil, fault.New(fault.Internal, "%d responses for %d operations", len(w.Results), want)
	}
	results := make([]Result, want)
	for i, r := range w.Results {
		results[i].Warnings = r.Warnings
		if r.ErrorKind != "" {
			results[i].Err = decodeError(r)
			continue
		}
		m, err := r.Output.UnmarshalNew()
		if err != nil {
			return nil, err
		}
		results[i].Output = m
	}
	return results, nil
}

// decodeError is the error that another node gave.
func decodeError(r *peerv1.ForwardResponse_Result) error {
	return &fault.Error{
		Kind: fault.ParseKind(r.ErrorKind), Msg: r.ErrorMessage, After: time.Duration(r.RetryAfterMs) * time.Millisecond, Data: r.ErrorData,
		Code: fault.Code(r.ErrorCode), Details: r.ErrorDetails,
	}
}
