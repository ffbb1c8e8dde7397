package operator

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

func caCommand() *cobra.Command {
	return cli.Group("ca", "Manage the cluster's certificate authority (CA)", caStatus(), caRotate(), caFinish())
}

type authorityView struct {
	CA      string      `json:"ca"`
	Serial  string      `json:"serial"`
	Made    time.Time   `json:"made"`
	Expires time.Time   `json:"expires"`
	Former  *formerView `json:"former,omitempty"`
}

// formerView is a former authority that still counts, with what ends with it.
type formerView struct {
	Serial       string        `json:"serial"`
	Ends         time.Time     `json:"ends"`
	Nodes        []string      `json:"nodes"`
	Certificates []hangingView `json:"certificates"`
}

type hangingView struct {
	Name    string    `json:"name"`
	Role    string    `json:"role"`
	Serial  string    `json:"serial"`
	Expires time.Time `json:"expires"`
	Renewed bool      `json:"renewed"`
}

func readAuthority(c *cobra.Command, cluster *client.Client) (v authorityView, err error) {
	err = cli.Request(c.Context(), cluster, "read", "sys/ca", nil, &v)
	return v, err
}

func (v authorityView) text() cli.Sections {
	about := cli.Facts{{"CA serial", v.Serial}, {"Created", cli.FormatTime(v.Made)}, {"Expires", cli.FormatTime(v.Expires)}}
	f := v.Former
	if f == nil {
		return cli.Sections{about}
	}
	about = append(about, [2]string{"Previous CA", f.Serial}, [2]string{"Trusted until", cli.FormatTime(f.Ends)}, [2]string{"Nodes on previous CA", strings.Join(f.Nodes, ", ")})
	if len(f.Certificates) == 0 {
		return cli.Sections{about, cli.Line("No operator or client certificate depends on the previous CA. Run `conclave operator ca finish` to retire it.")}
	}
	hanging := cli.NewTable("NAME", "ROLE", "REPLACEMENT", "EXPIRES", "SERIAL")
	for _, x := range f.Certificates {
		next := "missing"
		if x.Renewed {
			next = "issued"
		}
		hanging.Add(x.Name, x.Role, next, cli.FormatTime(x.Expires), x.Serial)
	}
	return cli.Sections{about, cli.Linef("Certificates signed by the previous CA: %d. Replace them with `conclave operator cert issue`.", len(f.Certificates)), hanging}
}

func caStatus() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the CA and the certificates signed by the previous CA", Args: cli.Positional(),
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			v, err := readAuthority(c, cluster)
			if err != nil {
				return err
			}
			return cli.Show(c, v, v.text())
		}),
	}
}

func caRotate() *cobra.Command {
	var overlap cli.Duration
	c := &cobra.Command{
		Use: "rotate", Short: "Rotate the CA without downtime", Args: cli.Positional(),
		Long: `Rotate the CA without downtime. Nodes renew their certificates automatically,
and so does your context if it has one. The old CA cross-signs the new one, so
you do not need to distribute a new ca.crt.

Existing operator and client certificates stay valid until you run "conclave
operator ca finish" or the --overlap period expires. Replace them before then.
"conclave operator ca status" lists the ones that remain.`,
		Example: "  conclave operator ca rotate\n  conclave operator ca rotate --overlap 7d",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			if err := cli.Call(c, "write", "sys/ca/rotate", map[string]uint64{"overlap_seconds": overlap.Seconds()}, nil); err != nil {
				return err
			}
			renewed, err := renewLogin(c, cluster)
			if err != nil {
				renewed = cli.Line("Your certificate was not renewed and expires with the previous CA: " + err.Error())
			}
			v, err := awaitNodes(c, cluster)
			if err != nil {
				return err
			}
			return cli.Show(c, v, append(v.text(), renewed))
		}),
	}
	c.Flags().Var(&overlap, "overlap", "how long the previous CA stays trusted, at most 365d (default 30d)")
	return c
}

// awaitNodes waits until the nodes that run have certificates of the new authority. Before that,
// who trusts the new one alone may not know them.
func awaitNodes(c *cobra.Command, cluster *client.Client) (v authorityView, err error) {
	cli.Spinner.Start("waiting for the nodes' new certificates")
	members, err := listMembers(c, cluster)
	if err != nil {
		return v, err
	}
	running := func(node string) bool {
		return slices.ContainsFunc(members, func(m memberView) bool { return m.ID == node && m.State == "serving" })
	}
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(200 * time.Millisecond) {
		v, err = readAuthority(c, cluster)
		if err != nil || v.Former == nil || !slices.ContainsFunc(v.Former.Nodes, running) || time.Now().After(end) {
			return v, err
		}
	}
}

// renewLogin replaces the certificate in the context that is in use, whose authority will end, by
// one that may do the same for as long.
func renewLogin(c *cobra.Command, cluster *client.Client) (cli.Line, error) {
	config, err := cli.Config(c)
	if err != nil || config.Context == "" || len(config.Certificate) == 0 {
		return "", err
	}
	if config.Enrollment != "" { // a new client renews it, and Close waits for that
		renewing, err := client.New(config)
		if err != nil {
			return "", err
		}
		return "Your certificate renews automatically.", renewing.Close()
	}
	own, err := ca.ParseCertificates(config.Certificate)
	if err != nil {
		return "", err
	}
	all, err := cluster.Sys().ListCertificates(c.Context(), new(conclavev1.ListCertificatesRequest))
	if err != nil {
		return "", err
	}
	i := slices.IndexFunc(all.GetCertificates(), func(x *conclavev1.Certificate) bool { return x.GetSerial() == ca.Serial(own[0]) })
	if i < 0 {
		return "", errors.New("it is not among the cluster's valid certificates")
	}
	old := all.GetCertificates()[i]
	key, err := ca.NewKey()
	if err != nil {
		return "", err
	}
	request, err := ca.Request(key)
	if err != nil {
		return "", err
	}
	text, err := ca.EncodeKey(key)
	if err != nil {
		return "", err
	}
	r, err := cluster.Sys().IssueCertificate(c.Context(), &conclavev1.IssueCertificateRequest{
		Name: old.GetName(), Role: old.GetRole(), Grants: old.GetGrants(), Policies: old.GetPolicies(), CertificateRequest: request,
		TtlSeconds: uint64(max(time.Until(old.GetExpires().AsTime()), time.Minute) / time.Second),
	})
	if err != nil {
		return "", err
	}
	kept, err := client.ReadContext(config.Context)
	if err != nil {
		return "", err
	}
	kept.Certificate, kept.Key = ca.EncodeCertificates(r.GetCertificate()), text.Expose()
	file, err := client.WriteContext(config.Context, kept)
	return cli.Linef("Renewed your certificate and saved it to %s.", file), err
}

func caFinish() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "finish", Short: "Finish a CA rotation and stop trusting the previous CA", Args: cli.Positional(),
		Long: `Finish a CA rotation and stop trusting the previous CA. All nodes then reject
certificates signed by the previous CA, and tokens created with those
certificates are revoked.

A node that is down can still rejoin, because its peers recognize its key.`,
		Example: "  conclave operator ca finish",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			v, err := awaitNodes(c, cluster)
			if err != nil {
				return err
			}
			if v.Former == nil {
				return errors.New("no CA rotation is in progress; start one with `conclave operator ca rotate`")
			}
			var names []string
			for _, x := range v.Former.Certificates {
				names = append(names, x.Name)
			}
			what := "This retires the previous CA. No operator or client certificate depends on it."
			if len(names) > 0 {
				what = fmt.Sprintf("This invalidates the remaining certificates (%d) and the tokens created with them: %s.", len(names), strings.Join(names, ", "))
			}
			if err := cli.Confirm(c, "%s", what); err != nil {
				return err
			}
			if err := cli.Call(c, "write", "sys/ca/finish", nil, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]any{"ended": v.Former.Serial, "refused": len(names)}, cli.Line("Retired the previous CA."))
		}),
	})
}
