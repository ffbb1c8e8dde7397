package web

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// sessionConn adds the session's token and the page's namespace to requests. Its errors are faults.
type sessionConn struct {
	grpc.ClientConnInterface
	r *request
}

func (c sessionConn) Invoke(ctx context.Context, method string, in, out any, options ...grpc.CallOption) error {
	if token := c.r.session.Token; token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	if c.r.namespace != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "conclave-namespace", c.r.namespace)
	}
	if reason := c.r.field(approvalReason); reason != "" {
		ctx = client.WithApproval(ctx, reason)
	}
	if key := c.r.idempotencyKey(method, in.(proto.Message)); key != "" {
		ctx = c.r.withIdempotencyKey(ctx, key)
	}
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, options...)
	if e := client.FromError(err); e != nil {
		return &fault.Error{Kind: fault.ParseKind(string(e.Reason)), Msg: e.Message, Code: fault.Code(e.Code), Details: e.Details()}
	}
	return err
}

func (r *request) kv() conclavev1.KVClient     { return conclavev1.NewKVClient(r.conn) }
func (r *request) sys() conclavev1.SysClient   { return conclavev1.NewSysClient(r.conn) }
func (r *request) auth() conclavev1.AuthClient { return conclavev1.NewAuthClient(r.conn) }

// fields are the JSON input of a request.
type fields = map[string]any

// send makes a request. The page shows its warnings.
func (r *request) send(verb, path string, in fields) (*conclavev1.CallResponse, error) {
	return r.sendRequest(&conclavev1.CallRequest{Verb: verb, Path: path}, in)
}

func (r *request) sendRequest(request *conclavev1.CallRequest, in fields) (out *conclavev1.CallResponse, err error) {
	if in != nil {
		if request.Input, err = json.Marshal(in); err != nil {
			return nil, err
		}
	}
	out, err = conclavev1.NewGenericClient(r.conn).Call(r.ctx, request)
	r.frame.Warnings = append(r.frame.Warnings, out.GetWarnings()...)
	return out, err
}

func (r *request) write(path string, in fields) error {
	_, err := r.send("write", path, in)
	return err
}

func (r *request) delete(path string) error {
	_, err := r.send("delete", path, nil)
	return err
}

// call decodes the response into a message or any other type. The result is never nil.
func call[T any](r *request, verb, path string, in fields) (*T, error) {
	out := new(T)
	return out, r.callInto(verb, path, in, out)
}

func (r *request) callInto(verb, path string, in fields, out any) error {
	response, err := r.send(verb, path, in)
	if err != nil || len(response.Output) == 0 {
		return err
	}
	if m, ok := out.(proto.Message); ok {
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(response.Output, m)
	} else {
		err = json.Unmarshal(response.Output, out)
	}
	if err != nil { // its text could quote a value
		return fault.New(fault.Unimplemented, "cannot decode the response of %s; use the same version as the cluster", path)
	}
	return nil
}

func read[T any](r *request, path string, in fields) (*T, error) { return call[T](r, "read", path, in) }

// names is the response of a list.
type names struct {
	Keys []string `json:"keys"`
	Next string   `json:"next_after"`
}

func list[T any](r *request, path string, in fields) (*T, error) {
	out, err := call[T](r, "list", path, in)
	return out, unlessMissing(err)
}

func unlessMissing(err error) error {
	if fault.Is(err, fault.NotFound) {
		return nil
	}
	return err
}

// denial is the result of a permission check. The zero value allows the request.
type denial struct {
	why           string
	needsApproval bool
}

// ask loads permissions such as "read sys/members". Pages check them first, because a denied
// request would look like probing in the audit log.
func (r *request) ask(checks ...string) error {
	const maxChecks = 1000
	checks = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(checks))), func(check string) bool {
		_, known := r.denials[check]
		return known
	})
	for part := range slices.Chunk(checks, maxChecks) {
		out, err := read[conclavev1.PermissionsResponse](r, "sys/internal/ui/permissions", fields{"checks": part})
		if err != nil {
			return err
		}
		r.frame.Caller, r.onlyTeamRoles = cmp.Or(out.Caller, "token"), out.GetOnlyTeamRoles()
		for i, why := range out.Denials {
			r.denials[part[i]] = denial{capitalize(why), out.NeedsApproval[i]}
		}
	}
	return nil
}

// prefetch loads permissions in one request. If that fails they count as granted, so that no part
// of a page disappears silently: the request itself then reports the cause.
func (r *request) prefetch(checks ...string) { _ = r.ask(checks...) }

// denial says why the person lacks one of the permissions. It is empty if they have all, or only
// need an approval, which the action then offers to request.
func (r *request) denial(checks ...string) (why string) {
	r.prefetch(checks...)
	for _, check := range checks {
		if d := r.denials[check]; !d.needsApproval {
			why = cmp.Or(why, d.why)
		}
	}
	return why
}

// may reports whether a request would be allowed without an approval.
func (r *request) may(check string) bool {
	r.prefetch(check)
	return r.denials[check].why == ""
}

// segment returns a query parameter that becomes one segment of an API path. A link must not be
// able to direct a page's requests to another route.
func (r *request) segment(name string) (string, error) {
	value := r.query.Get(name)
	if value == "" || strings.Contains(value, "/") {
		return "", fault.New(fault.Invalid, "the address has no valid %s", name)
	}
	return value, nil
}
