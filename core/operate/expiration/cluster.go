package expiration

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	kindOperator, kindCA, kindIssuer = "operator", "ca", "issuer"

	day = 24 * time.Hour
	// operatorNotice and caNotice are how early an expiration is announced.
	operatorNotice, caNotice = 14 * day, 90 * day
	// temporary is the lifetime up to which an operator certificate is meant to expire.
	temporary = 7 * day
	// maxNamed bounds the text of an alarm.
	maxNamed = 5
)

// survey has the expirations of the cluster as a whole.
type survey struct {
	*conclavev1.ExpirationList
	now time.Time
	// alarms are by kind.
	alarms map[string][]string
}

func (w *Watcher) survey(root *state.View, now time.Time) (*survey, error) {
	own, _, caErr := authority.Of(root.State())
	certificates, err := w.Authority.Certificates(root, now)
	mounts, mountsErr := w.Mounts.Table(root)
	if err := cmp.Or(caErr, err, mountsErr); err != nil {
		return nil, err
	}
	s := &survey{new(conclavev1.ExpirationList), now, map[string][]string{}}
	s.add("the cluster CA", caNotice, &conclavev1.Expiration{
		Kind: kindCA, Name: ca.Serial(own.Current), Expires: timestamppb.New(own.Current.NotAfter), Action: "replace it with 'conclave operator ca rotate'",
	})
	s.addOperators(certificates)
	for _, path := range slices.Sorted(maps.Keys(mounts.ByPath)) {
		if m := mounts.ByPath[path]; m.Authority() != nil && m.Authority().X509 != nil {
			s.addIssuers(root, path, m)
		}
	}
	return s, nil
}

func (s *survey) add(what string, notice time.Duration, e *conclavev1.Expiration) {
	s.Expirations = append(s.Expirations, e)
	if at := e.Expires.AsTime(); at.Sub(s.now) <= notice {
		s.alarms[e.Kind] = append(s.alarms[e.Kind], what+" expires at "+span.Date(at)+"; "+e.Action)
	}
}

// addOperators adds the newest certificate of each operator, and the last one with full access.
func (s *survey) addOperators(all []*conclavev1.Certificate) {
	slices.SortStableFunc(all, func(a, b *conclavev1.Certificate) int { return cmp.Compare(b.Expires.Seconds, a.Expires.Seconds) })
	listed, hasFull := map[string]bool{}, false
	for _, c := range all {
		if c.Role != conclavev1.Role_ROLE_OPERATOR {
			continue
		}
		e := &conclavev1.Expiration{Kind: kindOperator, Name: c.Name, Expires: c.Expires, Action: c.Name + " must run '" + issueCommand(c) + "', and log in with the result"}
		if c.RenewalTtlSeconds != 0 {
			e.Action = c.Name + " renews it by running any command with it, such as 'conclave operator status --context ops'"
		}
		switch life := c.Expires.AsTime().Sub(c.Issued.AsTime()); {
		case !hasFull && len(c.Policies) == 0:
			hasFull = true
			s.add("the last operator certificate, of "+c.Name+",", operatorNotice, e)
		case !listed[c.Name] && life > temporary:
			s.add("the operator certificate of "+c.Name, min(operatorNotice, max(life/3, temporary)), e)
		}
		listed[c.Name] = true
	}
}

// issueCommand issues a certificate with the same access. If its holder runs it, that is a renewal,
// which keeps the entity and the role of an approver.
func issueCommand(c *conclavev1.Certificate) string {
	command := "conclave operator cert issue " + advice.Quote(c.Name) + " --operator"
	for _, name := range c.Policies {
		command += " --policy " + name
	}
	return command + " --out DIR"
}

// addIssuers adds the valid issuers of a PKI mount, which raises its own alarms.
func (s *survey) addIssuers(root *state.View, path string, m *mount.Mount) {
	const prefix = "issuer/"
	call := m.Call(root.Begin(false), s.now)
	for call.Path = range m.Engine.Credentials.Scan(call.Tx, prefix) {
		if !strings.HasPrefix(call.Path, prefix) {
			return
		}
		switch e, err := m.Engine.Credentials.Get(call); {
		case err != nil:
			s.NotCovered = append(s.NotCovered, path+"/"+call.Path+": "+fault.From(err).Msg)
		case e != nil && e.Kind == engine.KindIssuer && !e.Revoked && e.Expires.After(s.now):
			s.Expirations = append(s.Expirations, &conclavev1.Expiration{
				Kind: kindIssuer, Name: path + ": " + strings.Join(e.Names, ", "), Expires: timestamppb.New(e.Expires),
				Action: "if the mount raises an alarm, replace it with 'conclave pki rotate'",
			})
		}
	}
}

// announce is the leader's job.
func (w *Watcher) announce(ctx context.Context, _ uint64) error {
	defer w.publish(new(survey))
	for pause := time.Second; sleep.About(ctx, pause); {
		began := time.Now()
		err := domain.Read(w.Host, func(root *state.View) error {
			s, err := w.survey(root, w.Host.Node().Now())
			if err == nil {
				w.publish(s)
			}
			return err
		})
		if domain.IgnoreTransient(err) != nil {
			return err
		}
		pause = max(2*time.Second, 200*time.Since(began)) // there can be many enrolled servers
	}
	return nil
}

func (w *Watcher) publish(s *survey) {
	w.announced.Store(s.ExpirationList)
	for _, kind := range []string{kindOperator, kindCA} {
		texts := s.alarms[kind]
		if more := len(texts) - maxNamed; more > 0 {
			texts = append(texts[:maxNamed], fmt.Sprintf("'conclave read sys/expirations' lists %d more", more))
		}
		w.Host.Node().Alarm(kind+alarmid.Expiration, strings.Join(texts, "; "))
	}
}
