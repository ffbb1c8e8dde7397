package access

import (
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"path"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

type identityView struct {
	Name      string     `json:"name"`
	Kind      string     `json:"kind"`
	Accessor  string     `json:"accessor,omitempty"`
	Serial    string     `json:"serial,omitempty"`
	Expires   time.Time  `json:"expires,omitzero"`
	Context   string     `json:"context,omitempty"`
	Addresses []string   `json:"addresses"`
	Namespace string     `json:"namespace,omitempty"`
	Paths     []pathView `json:"paths"`
	// Person is a conclavev1.Person.
	Person json.RawMessage `json:"person,omitempty"`
}

// WhoamiCommand returns "conclave whoami".
func WhoamiCommand() *cobra.Command {
	var showsPaths bool
	var other string
	c := &cobra.Command{
		Use: "whoami", Short: "Show your identity, roles, logins and capabilities", Args: cli.Positional(),
		Example: "  conclave whoami\n  conclave whoami --context production",
		RunE: func(c *cobra.Command, _ []string) error {
			if c.Flags().Changed("person") {
				return showPerson(c, other)
			}
			config, err := cli.Config(c)
			if err != nil {
				return err
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			v := identityView{Context: config.Context, Addresses: config.Addresses, Namespace: config.Namespace}
			var paths cli.Table
			if v.Paths, paths, err = listPaths(c, cluster, new(conclavev1.PathsRequest)); err != nil && !errors.Is(err, client.ErrDenied) {
				return err
			}
			switch {
			case config.Token != "" || config.TokenSource != nil:
				err = v.ofToken(c, cluster)
			case config.Method != "":
				v.Name, v.Kind, err = config.Role, "role of "+config.Method, nil
			default:
				err = v.ofCertificate(config)
			}
			if err != nil {
				return err
			}
			isShort := !showsPaths && term.IsTerminal(int(os.Stdout.Fd()))
			if s := config.Service; isShort && s != nil && config.Token != "" {
				reads := path.Dir(s.App) + " (" + path.Base(s.App) + ")"
				return cli.Show(c, v, cli.Facts{{"Service token", v.Name}, {"Reads", reads}, {"Expires", cli.FormatTime(v.Expires)}, {"Cluster", strings.Join(v.Addresses, ", ")}})
			}
			rest := cli.Sections{paths.Or(cli.Facts{})}
			if person := new(conclavev1.Person); cli.Request(c.Context(), cluster, "read", "sys/people/self", new(conclavev1.Nothing), person) == nil {
				v.Person, _ = protojson.MarshalOptions{UseProtoNames: true}.Marshal(person) // it was just decoded
				if isShort && cli.HasOnlyTeamRoles(c) {
					facts := cli.Facts{{"Name", v.Name}, {"Login expires", cli.FormatTime(v.Expires)}, {"Cluster", strings.Join(v.Addresses, ", ")}}
					return cli.Show(c, v, append(cli.Sections{facts}, describePerson(person)...))
				} else if isShort {
					rest = cli.Sections{cli.Line("Add --paths for your capabilities at each path.")}
				}
				rest = append(describePerson(person), rest...)
			}
			return cli.Show(c, v, append(cli.Sections{cli.Facts{
				{"Name", v.Name},
				{"Identity", v.Kind},
				{"Accessor", v.Accessor},
				{"Serial", v.Serial},
				{"Expires", cli.FormatTime(v.Expires)},
				{"Context", v.Context},
				{"Cluster", strings.Join(v.Addresses, ", ")},
				{"Namespace", v.Namespace},
			}}, rest...))
		},
	}
	c.Flags().BoolVar(&showsPaths, "paths", false, "also list your capabilities at each path, which is the default outside a terminal")
	c.Flags().StringVar(&other, "person", "", "show the person with this `name` instead, which requires sudo")
	return c
}

func showPerson(c *cobra.Command, name string) error {
	p, err := cli.CallRoute(c, "read", "sys/people", &conclavev1.PersonRequest{Person: name}, new(conclavev1.Person))
	if err != nil {
		return err
	}
	return cli.ShowMessage(c, p, append(cli.Sections{cli.Facts{{"Name", p.Name}, {"Policies", strings.Join(p.Policies, ", ")}}}, describePerson(p)...))
}

func describePerson(p *conclavev1.Person) cli.Sections {
	roles, credentials := cli.NewTable("TEAM", "ENVIRONMENT", "ROLE", "SERVICE", "UNTIL", "THROUGH"), cli.NewTable("CREDENTIAL", "ID", "FROM", "CREATED", "EXPIRES", "NOTE")
	date := func(t *timestamppb.Timestamp) string {
		if t == nil {
			return ""
		}
		return cli.FormatTime(t.AsTime())
	}
	for _, r := range p.Roles {
		group := ""
		if r.Group {
			group = r.Name
		}
		roles.Add(r.Team, r.Environment, r.Role, r.Service, date(r.Expires), group)
	}
	add := func(kind string, all []*conclavev1.PersonCredential) {
		for _, x := range all {
			var notes []string
			if x.Current {
				notes = append(notes, "this one")
			}
			if x.Operator {
				notes = append(notes, "operator")
			}
			credentials.Add(kind, x.Id, x.Address, date(x.Created), date(x.Expires), strings.Join(notes, ", "))
		}
	}
	add("login", p.Logins)
	add("certificate", p.Certificates)
	add("invitation", p.Invitations)
	return cli.Sections{roles.Or(cli.Line("No role in a team.")), credentials.Or(cli.Facts{})}
}

func (v *identityView) ofToken(c *cobra.Command, cluster *client.Client) error {
	t, err := cluster.Auth().LookupToken(c.Context(), new(conclavev1.LookupTokenRequest))
	v.Name, v.Kind, v.Accessor = t.GetDisplayName(), "token", t.GetAccessor()
	if t.GetExpires() != nil {
		v.Expires = t.GetExpires().AsTime()
	}
	return err
}

func (v *identityView) ofCertificate(config client.Config) (err error) {
	if config.Identity != nil {
		if config.Certificate, _, err = config.Identity(); err != nil {
			return err
		}
	}
	chain, err := ca.ParseCertificates(config.Certificate)
	if err != nil || len(chain) == 0 {
		return cmp.Or(err, cli.Usagef("not logged in; run `conclave login`"))
	}
	v.Name, v.Kind, v.Serial, v.Expires = chain[0].Subject.CommonName, "certificate", ca.Serial(chain[0]), chain[0].NotAfter
	if subject, err := ca.Identify(chain[0]); err == nil {
		v.Name, v.Kind = subject.Name, subject.Role.String()+" certificate"
	} else if len(chain[0].URIs) > 0 {
		v.Name = chain[0].URIs[0].String()
	}
	return nil
}
