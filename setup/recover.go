//go:build linux

package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func (s *setup) planRecovery() ([]step, error) {
	if s.identity.Cluster == "" {
		return nil, errors.New("this node belongs to no cluster; omit --recover to set one up, or see 'conclave operator init --from-snapshot'")
	}
	if err := checkOperator(s.Recover); err != nil {
		return nil, UsageError{err}
	}
	steps := []step{{"enable userpass", s.enableUserpass}, {"create the invitation", s.invite}, {"print the invitation", s.reportInvitations}}
	// On any other cluster, the first certificate and the root token may be in use.
	unfinished := s.journal.Cluster == s.identity.Cluster && !s.journal.Done
	if unfinished {
		s.recallAnswers()
	} else if s.Backup+s.SlackURL != "" {
		return nil, UsageError{errors.New("this cluster is set up, so --recover only invites an operator; omit --backup and --slack-file")}
	}
	if !slices.Contains(s.Operators, s.Recover) {
		s.Operators = append(s.Operators, s.Recover)
	}
	if unfinished && s.Empty {
		steps[2].run = s.finish
	} else if unfinished {
		steps = s.teamSteps()
	}
	return []step{
		{"generate a temporary root token", s.generateRoot},
		{"restore the access of " + s.Recover, func(ctx context.Context) error {
			return errors.Join(runSteps(ctx, steps), s.call(ctx, "write", "auth/token/revoke-self", nil, nil))
		}},
	}, nil
}

func (s *setup) generateRoot(ctx context.Context) error {
	if err := s.connect(client.Config{}); err != nil {
		return err
	}
	if err := s.awaitUnsealed(ctx); err != nil {
		return err
	}
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		return err
	}
	encrypted, err := s.collectShares(ctx, &conclavev1.StartRootRequest{Operator: s.Recover, Recipient: key.Recipient().String(), Replace: true})
	if err != nil {
		return err
	}
	plain, err := age.Decrypt(armor.NewReader(strings.NewReader(encrypted)), key)
	if err != nil {
		return err
	}
	token, err := io.ReadAll(plain)
	if err != nil {
		return err
	}
	return s.connect(client.Config{Token: string(token)})
}

// nextShare does not ask again for the shares that have just unsealed the node.
func (s *setup) nextShare(question string) (share string, err error) {
	if len(s.entered) == 0 {
		return s.readShare(question)
	}
	share, s.entered = s.entered[0], s.entered[1:]
	return share, nil
}

// collectShares submits the first share last, because only the last holder receives the token.
func (s *setup) collectShares(ctx context.Context, start *conclavev1.StartRootRequest) (encrypted string, err error) {
	var status conclavev1.RootStatus
	refresh := func() error { return s.call(ctx, "write", "sys/generate-root/holder", start, &status) }
	for !status.Started {
		if start.Key, err = s.nextShare("Key share"); err != nil {
			return "", err
		}
		if err := refresh(); err != nil && !s.rejected(err) {
			return "", err
		}
	}
	id := status.Nonce
	if len(s.entered)+1 < int(status.Required) {
		s.Printf("Exactly %d more of the holders must enter a share here, or run:\n  conclave operator share submit generate-root --id %s", status.Required-1, advice.Quote(id))
	}
	for last := start.Key; !status.Complete; {
		share := last
		if status.Progress+1 >= status.Required && last != "" {
			last = ""
		} else if share, err = s.nextShare("Next key share (Enter checks for remote ones)"); err != nil {
			return "", err
		}
		if share == "" {
			err = refresh()
		} else {
			err = s.call(ctx, "write", "sys/generate-root/update", &conclavev1.CeremonyShare{Key: share, Nonce: id}, &status)
		}
		if err != nil && !s.rejected(err) {
			return "", err
		}
		if status.Nonce != id {
			return "", fmt.Errorf("the attempt %s was canceled, or completed elsewhere; repeat the command", id)
		}
	}
	return status.EncodedToken, nil
}
