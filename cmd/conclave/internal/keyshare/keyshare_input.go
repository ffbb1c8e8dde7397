package keyshare

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Input asks for shares, on a terminal or line by line.
type Input struct {
	of     string          // what they open
	lines  *textfile.Words // nil on a terminal
	Given  uint32          // shares that count
	Needed uint32
	TooFew string // the error when input ends early, with both numbers
}

// Accepted records and prints the progress that the server reported.
func (u *Input) Accepted(c *cobra.Command, sealed bool, progress, threshold uint32) {
	if sealed && progress <= u.Given {
		fmt.Fprintln(c.ErrOrStderr(), "The progress was reset, for example by a change of the leader. Enter the earlier shares again.")
	}
	if u.Given, u.Needed = progress, threshold; sealed {
		fmt.Fprintf(c.ErrOrStderr(), "Accepted: %d of %d shares.\n", u.Given, u.Needed)
	}
}

// question counts shares only once one was accepted: before that, a node that does not lead knows
// of none.
func (u *Input) question() string {
	if u.Given == 0 {
		return "Key share"
	}
	return fmt.Sprintf("Key share %d of %d", u.Given+1, u.Needed)
}

// Read returns nothing for Enter alone.
func (u *Input) Read(c *cobra.Command) (*secret.Bytes, error) {
	for {
		var text []byte
		var err error
		if u.lines == nil {
			text, err = cli.PromptSecret(c, u.question(), "")
		} else {
			text, err = u.lines.Next()
		}
		if len(bytes.TrimSpace(text)) > 0 {
			defer secret.Wipe(text)
			return secret.Copy(bytes.TrimSpace(text)), nil
		}
		if errors.Is(err, io.EOF) && u.Needed == 0 {
			return nil, fmt.Errorf("no key share was accepted; provide the key shares of the %s, one per line", u.of)
		}
		if errors.Is(err, io.EOF) {
			return nil, fmt.Errorf(u.TooFew, u.Given, u.Needed)
		}
		if err != nil || u.lines == nil {
			return nil, err
		}
	}
}

// ReadAll reads a threshold of shares. The caller wipes them, also after an error.
func (u *Input) ReadAll(c *cobra.Command, threshold uint32) (shares [][]byte, err error) {
	u.TooFew = TooFewAtOnce
	for u.Given, u.Needed = 0, threshold; u.Given < threshold; u.Given++ {
		share, err := u.Read(c)
		if err != nil {
			return shares, err
		}
		if share == nil {
			return shares, fmt.Errorf(TooFewAtOnce, u.Given, threshold)
		}
		shares = append(shares, append([]byte(nil), share.Expose()...))
		share.Wipe()
	}
	return shares, nil
}

// NewInput returns an Input for the key shares of a cluster, namespace or snapshot.
func NewInput(c *cobra.Command, of string) Input {
	s := Input{of: of, TooFew: "the " + of + " is still sealed: %d of %d key shares provided; other key holders can add theirs"}
	if !cli.Interactive() {
		s.lines = textfile.NewWords(c.InOrStdin())
	}
	return s
}

// TooFewAtOnce is for shares that are sent together: nothing keeps those of an earlier run.
const TooFewAtOnce = "only %d of %d key shares were provided; run the command again with all of them"
