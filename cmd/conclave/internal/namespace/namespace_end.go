package namespace

import (
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// forced is the input of a call that ends a namespace. It is empty without --force, because a
// policy may deny that parameter.
func forced(force bool) any {
	if !force {
		return nil
	}
	return map[string]bool{"force": true}
}

// endView is what becomes of the leases of a namespace that is sealed or deleted.
type endView struct {
	State    string `json:"state"`
	ID       string `json:"namespace_id"`
	Left     uint64 `json:"left"` // leases, and changes at their targets
	Accounts []struct {
		Namespace string `json:"namespace"`
		Mount     string `json:"mount"`
		Subject   string `json:"subject"`
	} `json:"accounts,omitempty"`
}

// await waits until a namespace has ended, and returns the last answer.
func (v *endView) await(c *cobra.Command, output []byte, again func() ([]byte, error)) ([]byte, error) {
	for told := false; ; {
		answer := struct {
			Ending *endView `json:"ending"`
		}{v}
		v.State = ""
		if err := json.Unmarshal(output, &answer); err != nil {
			return nil, err
		}
		if v.State != "sealing" && v.State != "deleting" {
			return output, nil
		}
		if !told {
			c.PrintErrln("The namespace no longer serves requests. Its keys are removed once its leases are revoked.")
			told = true
		}
		cli.Spinner.Start(fmt.Sprintf("leases left to revoke: %d", v.Left))
		if !sleep.For(c.Context(), time.Second) {
			return nil, errors.New("the operation continues on the cluster; run the command again to keep waiting")
		}
		var err error
		if output, err = again(); err != nil {
			return nil, err
		}
	}
}

// remains lists what was not waited for.
func (v *endView) remains() cli.Sections {
	if len(v.Accounts) == 0 {
		return nil
	}
	text := cli.NewTable("ACCOUNT", "MOUNT")
	for _, a := range v.Accounts {
		text.Add(a.Subject, path.Join(a.Namespace, a.Mount))
	}
	all := cli.Sections{cli.Line("These accounts remain in external systems:"), text}
	if more := v.Left - uint64(len(v.Accounts)); v.Left > uint64(len(v.Accounts)) {
		all = append(all, cli.Linef("And up to %d more.", more))
	}
	return all
}
