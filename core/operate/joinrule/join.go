package joinrule

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
)

// Audience is the audience of the tokens that pods join with. A token that a pod has presented to
// any other service is therefore useless here.
const Audience = "conclave-join"

// errPod does not tell an unauthenticated caller whether there is a rule, or what it names.
var errPod = fault.New(fault.Unauthenticated, "no join rule admits this pod: it needs a valid token with the audience "+Audience+
	", and the namespace, service account and name that 'conclave operator join-rule show' lists")

// node is what the state knows about a node ID.
type node struct {
	*peerv1.JoinRuleNode
	// member is nil unless the node is a member.
	member *peerv1.MemberRecord
	// removed is the newest incarnation that was removed.
	removed uint64
}

func loadNode(tx *state.Tx, id string) (n node, err error) {
	if n.JoinRuleNode, err = state.Read(tx, nodesPrefix+id, new(peerv1.JoinRuleNode)); err != nil {
		return n, err
	}
	if m, err := member.Find(tx, id); err == nil {
		n.member = m
	} else if !fault.Is(err, fault.NotFound) {
		return n, err
	}
	record := new(peerv1.RemovedRecord)
	b, _ := tx.Open(state.OpenRemoved + id)
	err = proto.Unmarshal(b, record)
	n.removed = record.Incarnation
	return n, err
}

func saveNode(tx *state.Tx, id string, n *peerv1.JoinRuleNode) error {
	return state.Write(tx, nodesPrefix+id, n, 0)
}

func (n node) isBarred() bool { return n.member == nil && n.removed > n.Admitted }

// Join adds the node of a pod, whose service account token is the request's secret.
func (s *Store) Join(ctx context.Context, call *engine.Call, in *conclavev1.JoinRequest) (*conclavev1.JoinResponse, error) {
	tx := state.Whole(call.Tx)
	r, err := load(tx)
	if err != nil {
		return nil, err
	}
	pod, err := s.authenticate(ctx, call, r.Rule, in)
	if err != nil {
		return nil, err
	}
	call.Audit("pod", pod.Namespace+"/"+pod.Name)
	call.Audit("pod_uid", pod.UID)
	n, err := loadNode(tx, in.NodeId)
	switch {
	case err != nil:
		return nil, err
	case r.SuspendedFor != "":
		return nil, fault.New(fault.Denied, "a break-glass order suspended the join rule; the key holders must consent to it again: see 'conclave operator join-rule set'")
	case n.isBarred():
		return nil, fault.New(fault.Denied, "the node %s was removed from the cluster; to let it join again, run 'conclave operator join-rule admit %[1]s'", advice.Quote(in.NodeId))
	case n.member != nil && hasKey(n.member, in.CertificateRequest): // the response was lost
		return s.Members.Readmit(tx, n.member, in, call.Now)
	case n.member != nil && n.PodUid == pod.UID:
		return nil, fault.New(fault.Denied, "the pod %s has already joined with another key; if it lost its data, delete the pod", in.NodeId)
	}
	var out *conclavev1.JoinResponse
	if n.member == nil {
		out, err = s.Members.Add(tx, in, call.Now)
	} else {
		n.Admitted = n.member.Incarnation
		out, err = s.Members.ReplaceLost(tx, n.member, in, call.Now)
	}
	if err != nil {
		return nil, err
	}
	n.PodUid = pod.UID
	replaced := strconv.FormatBool(n.member != nil)
	call.Audit("replaced", replaced)
	if err := saveNode(tx, in.NodeId, n.JoinRuleNode); err != nil {
		return nil, err
	}
	return out, s.raise(tx, call.Now, "node.joined", map[string]any{
		"node": in.NodeId, "service_account": pod.Namespace + "/" + pod.ServiceAccount, "pod_uid": pod.UID, "replaced": replaced, "remote": call.Remote.String(),
	})
}

// raise skips a follower cluster, whose webhooks and queues are a copy of its primary's.
func (s *Store) raise(tx *state.Tx, now time.Time, event string, data map[string]any) error {
	if tx.View.Passive() != nil {
		return nil
	}
	return s.Host.Raise(tx, now, event, data)
}

func (s *Store) authenticate(ctx context.Context, call *engine.Call, rule *conclavev1.JoinRule, in *conclavev1.JoinRequest) (kubeapi.Pod, error) {
	admits := func(p kubeapi.Pod) bool {
		return rule != nil && p.Namespace == rule.ServiceAccountNamespace && p.ServiceAccount == rule.ServiceAccountName &&
			p.Name == in.NodeId && slices.Contains(rule.NodeIds, p.Name)
	}
	if !admits(claimedPod(in.Secret)) {
		return kubeapi.Pod{}, errPod
	}
	if s.Review == nil {
		return kubeapi.Pod{}, fault.New(fault.Unavailable, "the leader cannot verify pods, because its configuration has no kubernetes block; transfer leadership to a pod")
	}
	pod, err := engine.Ask(ctx, call, "pod", func(ctx context.Context) (kubeapi.Pod, error) {
		pod, err := s.Review(ctx, in.Secret, Audience)
		switch {
		case errors.Is(err, kubeapi.ErrToken):
			return pod, errPod
		case err != nil:
			s.Host.Logger().Warn("cannot verify the token of a joining pod", "cause", err)
			return pod, fault.Wrap(err, fault.Unavailable, "the leader cannot verify the token with Kubernetes; see its log")
		}
		return pod, nil
	})
	if err == nil && !admits(pod) {
		err = errPod
	}
	return pod, err
}

const maxToken = 16 << 10

// claimedPod reads a token without verifying it, so that Kubernetes is asked only about tokens that
// the rule could admit.
func claimedPod(token string) kubeapi.Pod {
	if len(token) > maxToken || strings.Count(token, ".") != 2 {
		return kubeapi.Pod{}
	}
	var claims struct {
		Kubernetes struct {
			Namespace           string
			Pod, ServiceAccount struct{ Name string }
		} `json:"kubernetes.io"`
	}
	text, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	if err != nil || json.Unmarshal(text, &claims) != nil {
		return kubeapi.Pod{}
	}
	k := claims.Kubernetes
	return kubeapi.Pod{Namespace: k.Namespace, ServiceAccount: k.ServiceAccount.Name, Name: k.Pod.Name}
}

func hasKey(m *peerv1.MemberRecord, certificateRequest []byte) bool {
	request, err := x509.ParseCertificateRequest(certificateRequest)
	return err == nil && request.CheckSignature() == nil && bytes.Equal(m.PublicKey, request.RawSubjectPublicKeyInfo)
}

// Retire removes a stopped node of the rule whose pod was scaled away. Unlike a node that an
// operator removes, it can join again. Only the leader can retire a node.
func (s *Store) Retire(ctx context.Context, id string) error {
	_, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error {
		r, err := load(tx)
		if err != nil || !slices.Contains(r.Rule.GetNodeIds(), id) {
			return err
		}
		n, err := loadNode(tx, id)
		if err != nil || n.member == nil {
			return err
		}
		if err := s.Members.RemoveLost(tx, n.member); err != nil {
			return err
		}
		if err := saveNode(tx, id, &peerv1.JoinRuleNode{Admitted: n.member.Incarnation}); err != nil {
			return err
		}
		tx.Audit("join-rule/retired", audit.Field{Name: "node", Value: id})
		return s.raise(tx, s.Host.Node().Now(), "node.retired", map[string]any{"node": id})
	})
	return err
}
