//go:build linux

package attacks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// requests has, for each method of the API, a request as an honest operator makes it. Every table
// goes over all of them.
var requests = map[string]func(*world) proto.Message{
	"KV.Put": func(w *world) proto.Message {
		return &conclavev1.PutRequest{Path: w.name(), Value: object(`{"user":"app"}`), CheckAndSet: proto.Uint32(0)}
	},
	"KV.Patch": func(w *world) proto.Message {
		return &conclavev1.PatchRequest{Path: w.secret(), MergePatch: []byte(`{"user":"other"}`)}
	},
	"KV.Get":    func(w *world) proto.Message { return &conclavev1.GetRequest{Path: w.secret()} },
	"KV.Delete": func(w *world) proto.Message { return &conclavev1.VersionsRequest{Path: w.secret()} },
	"KV.Undelete": func(w *world) proto.Message {
		return &conclavev1.VersionsRequest{Path: w.secret(), Versions: []uint32{1}}
	},
	"KV.Destroy": func(w *world) proto.Message {
		return &conclavev1.VersionsRequest{Path: w.secret(), Versions: []uint32{1}}
	},
	"KV.ReadMetadata": func(w *world) proto.Message {
		return &conclavev1.ReadMetadataRequest{Path: w.secret()}
	},
	"KV.WriteMetadata": func(w *world) proto.Message {
		return &conclavev1.WriteMetadataRequest{Path: w.secret(), Metadata: &conclavev1.Metadata{Owner: proto.String("team")}}
	},
	"KV.Purge":  func(w *world) proto.Message { return &conclavev1.PurgeRequest{Path: w.secret()} },
	"KV.List":   func(*world) proto.Message { return &conclavev1.ListRequest{Limit: 10} },
	"KV.Search": func(*world) proto.Message { return &conclavev1.SearchRequest{Contains: "a", Limit: 10} },
	"KV.BatchGet": func(w *world) proto.Message {
		return &conclavev1.BatchGetRequest{Reads: []*conclavev1.GetRequest{{Path: w.secret()}}}
	},
	"KV.BatchWrite": func(w *world) proto.Message {
		put := &conclavev1.PutRequest{Path: w.name(), Value: object(`{"user":"app"}`)}
		return &conclavev1.BatchWriteRequest{Writes: []*conclavev1.BatchWriteRequest_Write{{Kind: &conclavev1.BatchWriteRequest_Write_Put{Put: put}}}}
	},
	"KV.Watch": func(w *world) proto.Message { return &conclavev1.WatchRequest{Path: w.secret()} },

	"Subscriptions.Subscribe": func(w *world) proto.Message {
		return &conclavev1.SubscribeRequest{Secrets: []*conclavev1.SubscribedSecret{{Path: "secret/" + w.secret()}}}
	},

	"Transit.Encrypt": func(w *world) proto.Message {
		return &conclavev1.TransitEncryptRequest{Name: w.transitKey("aes256-gcm96"), Plaintext: []byte("text")}
	},
	"Transit.Decrypt": func(w *world) proto.Message {
		return &conclavev1.TransitDecryptRequest{Name: w.transitKey("aes256-gcm96"), Ciphertext: w.ciphertext()}
	},
	"Transit.Rewrap": func(w *world) proto.Message {
		return &conclavev1.TransitRewrapRequest{Name: w.transitKey("aes256-gcm96"), Ciphertext: w.ciphertext()}
	},
	"Transit.GenerateDataKey": func(w *world) proto.Message {
		return &conclavev1.TransitDataKeyRequest{Name: w.transitKey("aes256-gcm96")}
	},
	"Transit.Sign": func(w *world) proto.Message {
		return &conclavev1.TransitSignRequest{Name: w.transitKey("ed25519"), Input: []byte("text")}
	},
	"Transit.Verify": func(w *world) proto.Message {
		return &conclavev1.TransitVerifyRequest{Name: w.transitKey("ed25519"), Input: []byte("text"), Signature: "vault:v1:AAAA"}
	},
	"Transit.HMAC": func(w *world) proto.Message {
		return &conclavev1.TransitHMACRequest{Name: w.transitKey("ed25519"), Input: []byte("text")}
	},

	"Sys.Status":       func(*world) proto.Message { return &conclavev1.StatusRequest{} },
	"Sys.Unseal":       func(w *world) proto.Message { return &conclavev1.UnsealRequest{Share: w.Shares[0]} },
	"Sys.Seal":         func(*world) proto.Message { return &conclavev1.SealRequest{} },
	"Sys.SaveSnapshot": func(*world) proto.Message { return &conclavev1.SaveSnapshotRequest{} },
	"Sys.RestoreSnapshot": func(*world) proto.Message { // never succeeds
		return &conclavev1.RestoreSnapshotRequest{Verify: true, Data: []byte("conclave archive")}
	},
	"Sys.ListMembers": func(*world) proto.Message { return &conclavev1.ListMembersRequest{} },
	"Sys.CreateJoinToken": func(w *world) proto.Message {
		return &conclavev1.CreateJoinTokenRequest{NodeId: w.name(), TtlSeconds: 60}
	},
	"Sys.Join": func(w *world) proto.Message {
		node := w.name()
		return &conclavev1.JoinRequest{
			Secret: w.joinToken(node).Secret, NodeId: node, CertificateRequest: w.csr,
			PeerAddress: "127.0.0.1:1", ApiAddress: "127.0.0.1:2", GossipAddress: "127.0.0.1:3",
			Format: member.NewestFormat,
		}
	},
	"Sys.RemoveMember":       func(*world) proto.Message { return &conclavev1.RemoveMemberRequest{NodeId: "n1"} },
	"Sys.TransferLeadership": func(*world) proto.Message { return &conclavev1.TransferLeadershipRequest{} },
	"Sys.IssueCertificate":   func(w *world) proto.Message { return w.certificate() },
	"Sys.ListCertificates":   func(*world) proto.Message { return &conclavev1.ListCertificatesRequest{} },
	"Sys.RevokeCertificate": func(w *world) proto.Message {
		r := w.must("Sys.IssueCertificate", w.certificate()).(*conclavev1.IssueCertificateResponse)
		return &conclavev1.RevokeCertificateRequest{Serial: r.Serial}
	},
	"Sys.EnableMount": func(w *world) proto.Message {
		return &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: w.name(), Type: "kv"}}
	},
	"Sys.DisableMount": func(w *world) proto.Message {
		m := &conclavev1.Mount{Path: w.name(), Type: "kv"}
		w.must("Sys.EnableMount", &conclavev1.EnableMountRequest{Mount: m})
		return &conclavev1.DisableMountRequest{Path: m.Path}
	},
	"Sys.ListMounts": func(*world) proto.Message { return &conclavev1.ListMountsRequest{} },

	"Auth.Login": func(*world) proto.Message { return &conclavev1.LoginRequest{Path: "auth/none/login"} },
	"Auth.CreateToken": func(*world) proto.Message {
		return &conclavev1.CreateTokenRequest{Policies: []string{"default"}, TtlSeconds: 60}
	},
	"Auth.LookupToken":  func(w *world) proto.Message { return &conclavev1.LookupTokenRequest{Accessor: w.token().Accessor} },
	"Auth.RenewToken":   func(w *world) proto.Message { return &conclavev1.RenewTokenRequest{Accessor: w.token().Accessor} },
	"Auth.RevokeToken":  func(w *world) proto.Message { return &conclavev1.RevokeTokenRequest{Token: w.token().Token} },
	"Auth.WritePolicy":  func(w *world) proto.Message { return w.newPolicy() },
	"Auth.ReadPolicy":   func(w *world) proto.Message { return &conclavev1.ReadPolicyRequest{Name: w.policy()} },
	"Auth.ListPolicies": func(*world) proto.Message { return &conclavev1.ListPoliciesRequest{} },
	"Auth.DeletePolicy": func(w *world) proto.Message { return &conclavev1.DeletePolicyRequest{Name: w.policy()} },
	"Auth.Why": func(w *world) proto.Message {
		return &conclavev1.WhyRequest{Accessor: w.token().Accessor, Capability: "read", Path: "secret/data/app/db"}
	},
	"Auth.ListPaths": func(w *world) proto.Message { return &conclavev1.PathsRequest{Accessor: w.token().Accessor} },
	"Generic.Call": func(w *world) proto.Message {
		return &conclavev1.CallRequest{Verb: "write", Path: "sys/policies/acl/" + w.name(), Input: []byte(`{"policy":"path \"a\" { capabilities = [\"read\"] }"}`)}
	},

	// These never succeed, so that one node can be attacked again and again.
	"Setup.Init":        func(*world) proto.Message { return &conclavev1.InitRequest{CertificateRequest: []byte("none")} },
	"Setup.ConfirmInit": func(*world) proto.Message { return &conclavev1.ConfirmInitRequest{} },
	"Setup.UseJoinToken": func(w *world) proto.Message {
		return &conclavev1.UseJoinTokenRequest{Token: w.joinToken("n9").String()}
	},
	"SetupRestore.RestoreCluster": func(*world) proto.Message { return &conclavev1.RestoreClusterRequest{} },

	"Local.RequestRestart": func(*world) proto.Message { return &conclavev1.RequestRestartRequest{} },
	"Local.PlanRecovery":   func(*world) proto.Message { return &conclavev1.PlanRecoveryRequest{} },
	"Local.Recover":        func(*world) proto.Message { return &conclavev1.RecoverRequest{Shares: []string{"none"}} },

	"Peer.Forward":       func(*world) proto.Message { return &peerv1.ForwardRequest{Call: []byte{}} },
	"Peer.ForwardStream": func(*world) proto.Message { return &peerv1.ForwardStreamRequest{} },
	"Peer.Handover": func(*world) proto.Message {
		return &peerv1.HandoverRequest{PublicKey: make([]byte, 32), Format: member.NewestFormat}
	},
	"Peer.Renew":    func(w *world) proto.Message { return &peerv1.RenewRequest{CertificateRequest: w.csr} },
	"Peer.Format":   func(*world) proto.Message { return &peerv1.FormatRequest{Adopt: member.NewestFormat} },
	"Peer.Restart":  func(*world) proto.Message { return &peerv1.RestartRequest{Done: true} },
	"Peer.NextKey":  func(*world) proto.Message { return &peerv1.NextKeyRequest{SealedRootKey: make([]byte, 100)} },
	"Peer.Position": func(*world) proto.Message { return &peerv1.PositionRequest{} },
}

func object(json string) *conclavev1.Value {
	return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(json)}}
}

// methods returns the methods of all our services, in order, or those of the named services and
// methods.
func methods(names ...string) (all []protoreflect.MethodDescriptor) {
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			s := f.Services().Get(i).Methods()
			for j := range s.Len() {
				m := s.Get(j)
				named := func(name string) bool { return short(m) == name || string(m.Parent().Name()) == name }
				if ours(f) && (len(names) == 0 || slices.ContainsFunc(names, named)) {
					all = append(all, m)
				}
			}
		}
		return true
	})
	slices.SortFunc(all, func(a, b protoreflect.MethodDescriptor) int { return strings.Compare(short(a), short(b)) })
	return all
}

func ours(f protoreflect.FileDescriptor) bool {
	return f.Package() == "conclave.v1" || f.Package() == "peer.v1"
}

// api returns the methods that clients reach: those of every service but the nodes' own.
func api() []protoreflect.MethodDescriptor {
	return slices.DeleteFunc(methods(), func(m protoreflect.MethodDescriptor) bool {
		return slices.Contains([]protoreflect.Name{"Setup", "SetupRestore", "Local", "Peer"}, m.Parent().Name())
	})
}

// short is the name of a method in the tables, such as "KV.Put".
func short(m protoreflect.MethodDescriptor) string { return string(m.Parent().Name() + "." + m.Name()) }

func TestEveryMethodHasARow(t *testing.T) {
	known := map[string]bool{}
	for _, m := range methods() {
		known[short(m)] = true
		if requests[short(m)] == nil {
			t.Errorf("%s has no request in the tables: add one, and see what the attacks make of it", short(m))
		}
	}
	for name := range requests {
		if !known[name] {
			t.Errorf("%s is in the tables and not in the API", name)
		}
	}
}

// call makes one call of any method. Of a stream it takes the first answer.
func call(ctx context.Context, c grpc.ClientConnInterface, m protoreflect.MethodDescriptor, in any, options ...grpc.CallOption) (proto.Message, error) {
	kind, err := protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName())
	if err != nil {
		return nil, err
	}
	out, path := kind.New().Interface(), fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name())
	if !m.IsStreamingServer() {
		return out, c.Invoke(ctx, path, in, out, options...)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := c.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, path, options...)
	if err == nil {
		err = s.SendMsg(in)
	}
	if err == nil || err == io.EOF { // the cause is what is received
		_ = s.CloseSend()
		err = s.RecvMsg(out)
	}
	return out, err
}

// verdict is how a call ended in a word: "ok", or the reason in the detail of its error. A call
// that ended in another way than the contract says is an error.
func verdict(out proto.Message, err error) (string, error) {
	if err == nil {
		if batch, ok := out.(*conclavev1.BatchGetResponse); ok {
			for _, r := range batch.Results {
				if r.Error != nil {
					return r.Error.Reason, nil
				}
			}
		}
		subscribed, _ := out.(*conclavev1.SubscribeResponse)
		for _, u := range subscribed.GetUpdates() {
			if u.Error != nil {
				return u.Error.Reason, nil
			}
		}
		return "ok", nil
	}
	s := status.Convert(err)
	for _, d := range s.Details() {
		if e, ok := d.(*conclavev1.Error); ok {
			if e.Reason == "internal" || e.Reason == "unknown" || e.Message == "" || e.Message != s.Message() {
				return e.Reason, fmt.Errorf("answered with %s: %q, %q", e.Reason, e.Message, s.Message())
			}
			return e.Reason, nil
		}
	}
	if s.Code() == codes.ResourceExhausted { // what is too large for gRPC ends there
		return "too large", nil
	}
	return s.Code().String(), fmt.Errorf("answered without the detail of the contract: %w", err)
}

// world is a target with an honest operator, who prepares what a request speaks of.
type world struct {
	*target
	t    testing.TB
	conn *grpc.ClientConn
	csr  []byte
}

func newWorld(t testing.TB, g *target, node int) *world {
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := ca.Request(key)
	if err != nil {
		t.Fatal(err)
	}
	return &world{target: g, t: t, conn: connect(t, g.api(node), g.asOperator(t)), csr: csr}
}

func (w *world) must(method string, in proto.Message) proto.Message {
	w.t.Helper()
	out, err := call(soon(w.t), w.conn, methods(method)[0], in)
	if err != nil {
		w.t.Fatalf("%s: %v", method, err)
	}
	return out
}

// leader waits until a node leads and returns its id.
func (w *world) leader() (id string) {
	testwait.Eventually(w.t, func() error {
		if id = w.must("Sys.Status", &conclavev1.StatusRequest{}).(*conclavev1.StatusResponse).LeaderId; id == "" {
			return errors.New("the cluster has no leader; a quorum of nodes")
		}
		return nil
	})
	return id
}

var names atomic.Int64

// name returns one that nothing has yet.
func (w *world) name() string { return fmt.Sprintf("x%d", names.Add(1)) }

// secret makes one with two versions and returns its path.
func (w *world) secret() string {
	path := w.name()
	for range 2 {
		w.must("KV.Put", &conclavev1.PutRequest{Path: path, Value: object(`{"user":"app"}`)})
	}
	return path
}

// transitKey returns the name of a key of a type, and creates the key and its mount if needed.
func (w *world) transitKey(kind string) string {
	mounts := w.must("Sys.ListMounts", new(conclavev1.ListMountsRequest)).(*conclavev1.ListMountsResponse).Mounts
	if !slices.ContainsFunc(mounts, func(m *conclavev1.Mount) bool { return m.Path == "transit" }) {
		w.must("Sys.EnableMount", &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "transit", Type: "transit"}})
	}
	w.must("Generic.Call", &conclavev1.CallRequest{Verb: "write", Path: "transit/keys/" + kind, Input: []byte(`{"type":"` + kind + `"}`)})
	return kind
}

func (w *world) ciphertext() string {
	in := &conclavev1.TransitEncryptRequest{Name: w.transitKey("aes256-gcm96"), Plaintext: []byte("text")}
	return w.must("Transit.Encrypt", in).(*conclavev1.TransitResponse).Result.Ciphertext
}

// token makes one that can do nothing much.
func (w *world) token() *conclavev1.LoginResponse {
	in := &conclavev1.CreateTokenRequest{Policies: []string{"default"}, TtlSeconds: 60}
	return w.must("Auth.CreateToken", in).(*conclavev1.LoginResponse)
}

// policy writes one and returns its name.
func (w *world) policy() string {
	in := w.newPolicy()
	w.must("Auth.WritePolicy", in)
	return in.Name
}

func (w *world) newPolicy() *conclavev1.WritePolicyRequest {
	return &conclavev1.WritePolicyRequest{Name: w.name(), Policy: `path "secret/data/app/*" { capabilities = ["read"] }`}
}

func (w *world) certificate() *conclavev1.IssueCertificateRequest {
	return &conclavev1.IssueCertificateRequest{
		Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: w.csr, TtlSeconds: 60,
		Grants: []*conclavev1.Grant{{Path: "secret/data/app/*", Capabilities: []string{"read"}}},
	}
}

func (w *world) joinToken(node string) member.JoinToken {
	r := w.must("Sys.CreateJoinToken", &conclavev1.CreateJoinTokenRequest{NodeId: node}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(r.Token)
	if err != nil {
		w.t.Fatal(err)
	}
	return token
}
