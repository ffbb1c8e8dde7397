package client

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// way is what may be done with a call that failed.
type way uint8

const (
	// write carries an idempotency key, so it may be repeated even when its outcome is unknown.
	write way = iota
	// read changes nothing.
	read
	// once may be repeated only if it certainly had no effect: the cluster keeps no idempotency
	// keys for it.
	once
	// login is a write that leaves nothing behind when it fails, and that takes its time: passwords
	// are slow to check on purpose.
	login
)

var ways = map[string]way{
	conclavev1.KV_Get_FullMethodName:                  read,
	conclavev1.KV_ReadMetadata_FullMethodName:         read,
	conclavev1.KV_List_FullMethodName:                 read,
	conclavev1.KV_Search_FullMethodName:               read,
	conclavev1.KV_BatchGet_FullMethodName:             read,
	conclavev1.KV_Watch_FullMethodName:                read,
	conclavev1.Sys_Status_FullMethodName:              read,
	conclavev1.Sys_ListMembers_FullMethodName:         read,
	conclavev1.Sys_ListCertificates_FullMethodName:    read,
	conclavev1.Sys_ListMounts_FullMethodName:          read,
	conclavev1.Auth_LookupToken_FullMethodName:        read,
	conclavev1.Auth_ReadPolicy_FullMethodName:         read,
	conclavev1.Auth_ListPolicies_FullMethodName:       read,
	conclavev1.Auth_Why_FullMethodName:                read,
	conclavev1.Auth_ListPaths_FullMethodName:          read,
	conclavev1.Transit_Encrypt_FullMethodName:         read,
	conclavev1.Transit_Decrypt_FullMethodName:         read,
	conclavev1.Transit_Rewrap_FullMethodName:          read,
	conclavev1.Transit_GenerateDataKey_FullMethodName: read,
	conclavev1.Transit_Sign_FullMethodName:            read,
	conclavev1.Transit_Verify_FullMethodName:          read,
	conclavev1.Transit_HMAC_FullMethodName:            read,
	conclavev1.Auth_Login_FullMethodName:              login,
	conclavev1.Sys_Unseal_FullMethodName:              once,
	conclavev1.Sys_Seal_FullMethodName:                once,
	conclavev1.Sys_Join_FullMethodName:                once,
}

var (
	loginPath = lazyregexp.New(`^(auth/.+/login(/[^/]+)?|sys/mfa/validate)$`)
	// namedLogin matches the paths of a user, role, certificate or group whose name is "login".
	namedLogin = lazyregexp.New(`^auth/.+/(users|roles?|certs|groups)/login(/|$)`)
)

// isLogin reports whether a generic request is a login.
func isLogin(in any) bool {
	r, _ := in.(*conclavev1.CallRequest)
	return r.GetVerb() == "write" && loginPath.MatchString(r.GetPath()) && !namedLogin.MatchString(r.GetPath())
}

// isRead reports whether a generic request reads. It is retried like a write, because reading
// dynamic credentials creates a lease. But its failure leaves nothing to check: such a lease
// expires.
func isRead(in any) bool {
	r, _ := in.(*conclavev1.CallRequest)
	return r.GetVerb() == "read" || r.GetVerb() == "list" || r.GetVerb() == "scan"
}

const (
	leaderHeader = "conclave-leader"
	keyHeader    = "conclave-idempotency-key"
	// overtakesHeader says that an earlier attempt with the same key may still be under way.
	overtakesHeader = "conclave-overtakes"
)

type keyOf struct{}

// WithIdempotencyKey gives the next write a key of the caller's, at most 64 characters. A program
// that repeats a write under its old key after a crash, within ten minutes, gets the first answer.
// Without it each write has a random key.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, keyOf{}, key)
}

func (n *nodes) outgoing(ctx context.Context, w way) context.Context {
	headers := n.headers[:len(n.headers):len(n.headers)]
	if w == write || w == login {
		key, ok := ctx.Value(keyOf{}).(string)
		if !ok {
			key = rand.Text()
		}
		headers = append(headers, keyHeader, key)
	}
	if len(headers) == 0 {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, headers...)
}

// trace is what gRPC tells of an attempt to write.
type trace struct {
	header metadata.MD
	peer   peer.Peer // has no address if nothing was sent
}

// invoke makes a call in one cluster, as often as it takes. With a pair, it stops after a failover.
func (n *nodes) invoke(ctx context.Context, follow *pair, method string, in, out any, options ...grpc.CallOption) error {
	limited := false
	if limit := n.config.RequestTimeout; limit > 0 {
		_, bounded := ctx.Deadline()
		limited = !bounded
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	if err := n.prepare(ctx); err != nil {
		return err
	}
	w := ways[method]
	if asksForConfirmation(in) {
		w = once // a sealed node is silent while it waits for the others
	}
	ctx = n.outgoing(ctx, w)
	ctx, stale, options := askStale(ctx, w, in, options)
	var t *trace
	if w != read {
		t = new(trace)
		options = append(options[:len(options):len(options)], grpc.Header(&t.header), grpc.Peer(&t.peer))
	}
	var listing *metadata.MD
	if n.learned.due() {
		ctx, listing = askForNodes(ctx), new(metadata.MD)
		options = append(options[:len(options):len(options)], grpc.Header(listing))
	}
	r := retry{nodes: n, follow: follow, way: w, login: w == login || isLogin(in), reads: isRead(in), limited: limited}
	for {
		if t != nil {
			*t = trace{}
		}
		attempt, err := r.next(ctx)
		if err != nil {
			return FromError(err)
		}
		node, limit := n.besideStream(ctx), time.Duration(0)
		if node == nil || r.failures > 0 {
			node, limit = stale.choose(n, w), r.patience()
		}
		r.shown = node.link.generation.Load()
		err = node.attempt(attempt, limit, r.whileBusy(ctx), method, in, out, options)
		if listing != nil {
			n.learned.take(*listing)
			*listing = nil
		}
		if stale.answered(ctx, node, err); err == nil {
			n.learned.served(node)
			reportWarnings(ctx, out, t)
			if t != nil && len(t.header[leaderHeader]) > 0 && node != n.besideStream(ctx) {
				n.lead(t.header[leaderHeader][0])
			}
			if status, ok := out.(*conclavev1.StatusResponse); ok && n.shouldAskOthers(status) {
				n.serving(attempt, node, in, status)
			} else if !ok && stale == nil { // those succeed in an outage too
				n.recovered()
			}
			return nil
		}
		if err := r.judge(ctx, node, node.failure(ctx, err), t != nil && t.peer.Addr != nil); err != nil {
			return err
		}
	}
}

// failure returns the error of an attempt. A node that was alive at the deadline is not at fault.
func (m *node) failure(ctx context.Context, err error) *Error {
	e := fromStatus(m.address, err)
	if ends, bounded := ctx.Deadline(); !bounded || time.Until(ends) > 0 {
		return e
	}
	<-ctx.Done() // the node's timer for the same deadline can fire first
	if e.silent && !e.down && m.link.confirmedWithin(patience) {
		e.Message, e.Busy = m.address+" is available, but did not finish the request in time", true
	}
	return e
}

// attempt makes a call at one node. The limit is kept by cancelling: a deadline would travel as a
// header that differs each time and start a timer at the node.
func (m *node) attempt(ctx context.Context, limit, whileBusy time.Duration, method string, in, out any, options []grpc.CallOption) error {
	if limit == 0 {
		return m.conn.Invoke(ctx, method, in, out, options...)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer m.afterSilence(limit, whileBusy, cancel).stop()
	return m.conn.Invoke(ctx, method, in, out, options...)
}

// exchange is Call with the API's messages. The input may be nil.
func exchange[Out proto.Message](ctx context.Context, c *Client, verb, path string, in proto.Message, out Out) (Out, error) {
	var none Out
	input, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(in)
	if err != nil {
		return none, invalid("the request contains invalid UTF-8 or an invalid time")
	}
	text, err := c.Call(ctx, verb, path, json.RawMessage(input))
	if err == nil && len(text) > 0 {
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, out)
	}
	if err != nil {
		return none, err
	}
	return out, nil
}
