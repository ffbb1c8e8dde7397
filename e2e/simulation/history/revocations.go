package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// G3: after a revocation or an order, no node accepts a token or its child.

const readerPolicy = `
path "secret/data/probe" { capabilities = ["read"] }
path "auth/token/create" { capabilities = ["update"] }`

func (w *world) prepareTokens(c *cluster) {
	c.write("sys/policies/acl/reader", fields{"policy": readerPolicy})
	settings := &conclavev1.BreakGlassSettings{Threshold: 2}
	for _, name := range []string{"alice", "bob"} {
		key, request := newKey()
		w.insist("certify "+name, func() error {
			r, err := c.anyNode().operator.Sys().IssueCertificate(context.Background(),
				&conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request})
			if err == nil {
				w.approvers = append(w.approvers, client.Config{Certificate: ca.EncodeCertificates(r.Certificate), Key: key})
			}
			return err
		})
		settings.Approvers = append(settings.Approvers, &conclavev1.BreakGlassSettings_Approver{Name: name})
	}
	c.write("sys/breakglass/settings", settings)
}

// family is a token and its child, which have both worked.
type family struct{ accessor, parent, child string }

// as sends requests to a node with another identity than the operator's.
func (n *node) as(identity client.Config, use func(*client.Client) error) error {
	c := n.cluster.connect(n.w.office, identity, n)
	defer func() { _ = c.Close() }()
	return use(c)
}

func readProbe(c *client.Client) error {
	_, err := c.KV("").Get(context.Background(), "probe")
	return err
}

func (w *world) newFamily() (f family, err error) {
	n, in := w.primary.anyNode(), &conclavev1.CreateTokenRequest{Policies: []string{"reader"}}
	parent, err := n.operator.Auth().CreateToken(context.Background(), in)
	if err != nil {
		return f, err
	}
	f.accessor, f.parent = parent.Accessor, parent.Token
	w.plant(f.parent)
	err = n.as(client.Config{Token: f.parent}, func(c *client.Client) error {
		child, err := c.Auth().CreateToken(context.Background(), in)
		f.child = child.GetToken()
		return err
	})
	if err != nil {
		return f, err
	}
	return f, n.as(client.Config{Token: f.child}, readProbe)
}

func (w *world) revokeToken() {
	f, err := w.newFamily()
	if err != nil {
		return
	}
	w.pause()
	n := w.anyNode()
	err = n.call("write", "auth/token/revoke-accessor", fields{"accessor": f.accessor}, nil)
	w.note("G3", "revocation of %s at %s: %s", f.accessor, n, result(err))
	if err == nil {
		w.count("work", "revocation")
		w.checkRejected(f)
	}
}

// checkRejected asks all nodes at once.
func (w *world) checkRejected(f family) {
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, n := range w.primary.nodes() {
		which, token := "the token", f.parent
		if w.chance(0.5) {
			which, token = "the child of", f.child
		}
		asking.Go(func() {
			err := n.as(client.Config{Token: token}, readProbe)
			w.note("G3", "read with %s %s at %s: %s", which, f.accessor, n, result(err))
			if err == nil || errors.Is(err, client.ErrUnauthenticated) || errors.Is(err, client.ErrDenied) {
				w.check("G3", err != nil, "%s accepts %s %s after its revocation", n, which, f.accessor)
			}
		})
	}
}

// order revokes a token by a break-glass order.
func (w *world) order() (afterward func()) {
	var f family
	w.insist("create tokens", func() (err error) { f, err = w.newFamily(); return err })
	c, ctx := w.primary, context.Background()
	var o *conclavev1.Order
	w.insist("propose an order", func() error {
		return c.anyNode().as(w.approvers[0], func(alice *client.Client) (err error) {
			o, err = alice.BreakGlass().Propose(ctx, &conclavev1.OrderStatement{
				Incident: "INC-1", Reason: "a simulation", Selector: []string{"token=" + f.accessor}, Actions: []string{"revoke"},
				Expires: timestamppb.New(time.Now().Add(time.Hour)),
			})
			return err
		})
	})
	for i, approver := range w.approvers {
		w.pause()
		w.insist("approve the order for "+f.accessor, func() error {
			return c.anyNode().as(approver, func(person *client.Client) error {
				now, err := person.BreakGlass().Order(ctx, o.Statement.Id)
				if err == nil && len(now.Approvals) <= i {
					_, err = person.BreakGlass().Approve(ctx, o.Statement)
				}
				return err
			})
		})
	}
	w.count("work", "order")
	w.checkRejected(f)
	return func() {
		w.insist("see the order done", func() error {
			now, err := c.anyNode().operator.BreakGlass().Order(ctx, o.Statement.Id)
			if err == nil && now.State != "done" {
				err = errors.New("it is " + now.State)
			}
			return err
		})
	}
}
