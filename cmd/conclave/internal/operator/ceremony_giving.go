package operator

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/keyshare"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// giving is a holder's part in a ceremony.
type giving struct {
	// status is where the ceremony is described, for those who may see it, and update takes shares.
	status, update string
	of             string
	needed         func(v *ceremonyView) (id string, describe fmt.Stringer)
	// verifies says that update takes new shares. It also takes those of a rekey that took effect
	// without verification, and reports the state of any other share.
	verifies bool
}

// showTerms prints what a share would approve, and returns the ID to which the share is then bound.
// The ID is empty if no share is needed.
func (g *giving) showTerms(c *cobra.Command) (id string, err error) {
	v, err := readCeremony(c, g.status)
	if errors.Is(err, client.ErrNotFound) && g.verifies {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("no key share was submitted: %w", err)
	}
	id, text := g.needed(v)
	if id == "" && g.verifies {
		if v, err = cli.CallRoute(c, "read", g.update, nil, new(ceremonyView)); err != nil && !isDenied(err) {
			return "", err
		}
		id, text = v.ID, v.unconfirmedFacts()
	}
	if id == "" {
		return "", nil
	}
	if _, err := fmt.Fprintln(c.ErrOrStderr(), v.withShares(text)); err != nil {
		return "", fmt.Errorf("no key share was submitted, because the terms cannot be shown: %w", err)
	}
	if wanted, _ := c.Flags().GetString("id"); wanted != "" && wanted != id {
		return "", fmt.Errorf("no key share was submitted: this step has the ID %s, and not the one in --id", id)
	}
	return id, nil
}

// run takes shares until they are enough, or a holder has given the only one on their terminal.
func (g *giving) run(c *cobra.Command) (v *ceremonyView, err error) {
	v = new(ceremonyView)
	nonce, err := g.showTerms(c)
	switch {
	case err != nil:
		return v, err
	case nonce == "" && g.verifies:
		return v, g.reportShares(c)
	case nonce == "":
		return v, fmt.Errorf("no key share is needed now; see `%s`", cli.CommandLine(c, "operator share status "+advice.Quote(cmp.Or(c.Flags().Arg(0), c.Parent().Name()))))
	}
	input := keyshare.NewInput(c, g.of)
	input.TooFew = "%d of %d " + g.of + " have provided their shares; more are required"
	for {
		share, err := input.Read(c)
		if err != nil || share == nil {
			return v, err
		}
		cli.Spinner.Start("waiting for the cluster")
		v, err = cli.CallRoute(c, "write", g.update, map[string]string{"key": string(share.Expose()), "nonce": nonce}, new(ceremonyView))
		share.Wipe()
		switch {
		case errors.Is(err, client.ErrInvalid):
			fmt.Fprintf(c.ErrOrStderr(), "Share rejected: %v\n", err)
			continue
		case err != nil || v.Complete:
			return v, err
		}
		input.Accepted(c, true, v.Progress, v.Required)
	}
}

// reportShares is for a holder who comes when nothing awaits verification. Only the server knows
// whether the rekey was completed or lost, so it gets the share, and rejects it with its verdict.
func (g *giving) reportShares(c *cobra.Command) error {
	input := keyshare.NewInput(c, g.of)
	var verdicts []error
	for {
		share, err := input.Read(c)
		if err != nil || share == nil {
			break
		}
		err = cli.Call(c, "write", g.update, map[string]string{"key": string(share.Expose()), "nonce": noCeremony}, nil)
		share.Wipe()
		verdicts = append(verdicts, err)
		if cli.Interactive() || !errors.Is(err, client.ErrPrecondition) {
			break
		}
	}
	return cmp.Or(errors.Join(verdicts...), errors.New("no new shares await verification; provide a key share to learn whether it is active"))
}

// noCeremony is an ID that no operation has, so that a share sent with it approves nothing.
const noCeremony = "none"
