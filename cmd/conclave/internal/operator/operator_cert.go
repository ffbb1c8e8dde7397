package operator

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

func certCommand() *cobra.Command {
	return cli.Group("cert", "Manage operator and client certificates", certIssue(), certList(), certRevoke())
}

func certIssue() *cobra.Command {
	var i issue
	c := &cobra.Command{
		Use:   "issue NAME",
		Short: "Issue an operator or client certificate",
		Long: `Issue an operator or client certificate. The private key is generated locally
and written next to the certificate.

A client gets its permissions from --policy or --allow. --allow grants read,
list, write, patch or delete on a policy path. For a KV mount named "secret",
values are at secret/data/PATH, and names and metadata are at
secret/metadata/PATH. Listing or watching a directory requires list on its
metadata path. A trailing * matches any suffix, and + matches one path segment.
A grant includes sudo on its path. On sys/findings, that shows which secrets
match a reported value, so give a scanner a --policy instead.

--entity binds the certificate to a person's entity, so that the holder can
approve requests, except those of the caller who issued the certificate.`,
		Example: `  conclave operator cert issue billing --policy billing --out billing
  conclave operator cert issue billing --allow read:secret/data/billing/* --out billing
  conclave operator cert issue web --allow read:secret/data/web/* --allow list:secret/metadata/web* --out web
  conclave operator cert issue deploy --allow read,write,list:secret/* --ttl 7d --out deploy
  conclave operator cert issue alice --operator --entity alice --out alice`,
		Args: cli.Positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error { return i.run(c, args[0]) },
	}
	c.Flags().BoolVar(&i.operator, "operator", false, "issue an operator certificate, which has all permissions")
	c.Flags().StringArrayVar(&i.allow, "allow", nil, "permission to grant, as `verbs:path`; includes sudo (repeatable)")
	c.Flags().StringSliceVar(&i.policies, "policy", nil, "`policies` to attach to a client certificate")
	c.Flags().StringVar(&i.entity, "entity", "", "bind the certificate to the entity with this `name` or ID")
	c.Flags().Var(&i.ttl, "ttl", "TTL of the certificate, at most 365d (default 30d)")
	c.Flags().StringVar(&i.out, "out", "", "output `directory` for the certificate, key and CA")
	return cli.WithYes(c)
}

type issue struct {
	operator bool
	allow    []string
	policies []string
	ttl      cli.Duration
	out      string
	entity   string
}

func (i *issue) request(name string) (*conclavev1.IssueCertificateRequest, error) {
	r := &conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_CLIENT, TtlSeconds: i.ttl.Seconds(), Policies: i.policies, Entity: i.entity}
	if i.operator {
		r.Role = conclavev1.Role_ROLE_OPERATOR
	}
	if i.operator == (len(i.allow)+len(i.policies) > 0) {
		return nil, cli.Usagef("specify either --operator, or client permissions with --policy or --allow")
	}
	if len(i.policies) > 0 {
		r.Policies = append(r.Policies, "default") // as tokens have it
	}
	if i.out == "" {
		return nil, cli.Usagef("specify an output directory with --out")
	}
	for _, text := range i.allow {
		verbs, path, found := strings.Cut(text, ":")
		capabilities := strings.Split(verbs, ",")
		wrong := func(verb string) bool { return !slices.Contains(capabilityNames, verb) }
		if !found || path == "" || slices.ContainsFunc(capabilities, wrong) {
			return nil, cli.Usagef("--allow %q must be verbs:path, such as read,list:secret/data/app/*; valid verbs: %s", text, strings.Join(capabilityNames, ", "))
		}
		r.Grants = append(r.Grants, &conclavev1.Grant{Path: path, Capabilities: capabilities})
	}
	return r, nil
}

var capabilityNames = []string{"read", "list", "write", "patch", "delete"}

func (i *issue) run(c *cobra.Command, name string) error {
	request, err := i.request(name)
	if err != nil {
		return err
	}
	key, err := ca.NewKey()
	if err != nil {
		return err
	}
	if request.CertificateRequest, err = ca.Request(key); err != nil {
		return err
	}
	text, err := ca.EncodeKey(key)
	if err != nil {
		return err
	}
	config, err := cli.Config(c)
	if err != nil {
		return err
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	if err := cli.RequireSupportedServer(c); err != nil {
		return err
	}
	if err := i.check(c, cluster); err != nil {
		return err
	}
	v := issuedView{CA: filepath.Join(i.out, "ca.crt"), Certificate: filepath.Join(i.out, "client.crt"), Key: filepath.Join(i.out, "client.key")}
	if err := spareOther(c, cluster, v, request); err != nil {
		return err
	}
	if err := private.MkdirAll(i.out); err != nil {
		return err
	}
	files, err := cli.ReplacementFiles(v.Key, v.Certificate, v.CA)
	if err != nil {
		return err
	}
	r, err := cluster.Sys().IssueCertificate(c.Context(), request)
	if err != nil {
		return errors.Join(err, files.Discard())
	}
	v.Serial, v.Expires = r.GetSerial(), r.GetExpires().AsTime()
	if err := files.Replace(text.Expose(), ca.EncodeCertificates(r.GetCertificate()), ca.EncodeCertificates(r.GetCa())); err != nil {
		return fmt.Errorf("the certificate was issued but could not be saved; run `conclave operator cert revoke %s` (%w)", advice.Quote(v.Serial), err)
	}
	addresses := strings.Join(everyNode(c, cluster, config.Addresses), ",")
	return cli.Show(c, v, cli.Sections{
		cli.Linef("Issued the certificate %s, valid until %s. To use it, set:", v.Serial, cli.FormatTime(v.Expires)),
		cli.Linef("export CONCLAVE_ADDR=%s\nexport CONCLAVE_CACERT=%s\nexport CONCLAVE_CLIENT_CERT=%s\nexport CONCLAVE_CLIENT_KEY=%s",
			addresses, absolute(v.CA), absolute(v.Certificate), absolute(v.Key)),
		cli.Linef("Or run `conclave login --addr %s --ca %s --cert %s --key %s`.", advice.Quote(addresses), advice.Quote(v.CA), advice.Quote(v.Certificate), advice.Quote(v.Key)),
	})
}

// spareOther asks before somebody else takes the place of a key, which exists nowhere else. A new
// certificate for the same name is a renewal.
func spareOther(c *cobra.Command, cluster *client.Client, at issuedView, in *conclavev1.IssueCertificateRequest) error {
	if _, err := os.Stat(at.Key); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	holder := "an unknown identity"
	text, _ := textfile.Read(at.Certificate)
	if certificates, err := ca.ParseCertificates(text); err == nil {
		old, _ := ca.Identify(certificates[0])
		status, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest))
		if err != nil {
			return err
		}
		here := status.GetClusterId() == "" || status.GetClusterId() == old.Cluster // only operators are told
		if here && old.Name == in.GetName() && (old.Role == ca.Operator) == (in.GetRole() == conclavev1.Role_ROLE_OPERATOR) {
			return nil
		}
		holder = certificates[0].Subject.CommonName
	}
	return cli.Confirm(c, "This overwrites %s, the key of %s. Use a different --out to keep both.", at.Key, cli.Printable(holder))
}

// check finds grants that were written like the paths of commands, which would allow nothing.
func (i *issue) check(c *cobra.Command, cluster *client.Client) error {
	mounts, err := cluster.Sys().ListMounts(c.Context(), new(conclavev1.ListMountsRequest))
	if err != nil {
		return nil // whoever may issue certificates need not see the mounts
	}
	for _, text := range i.allow {
		verbs, path, _ := strings.Cut(text, ":")
		for _, m := range mounts.GetMounts() {
			rest, inside := strings.CutPrefix(path, m.GetPath()+"/")
			area, _, _ := strings.Cut(rest, "/")
			if inside && m.GetType() == "kv" && area != "+" && !strings.HasSuffix(area, "*") && !slices.Contains(kvAreas, area) {
				return cli.Usagef("--allow %q grants nothing: secrets are at %s/data/..., so use %[3]s:%[2]s/data/%[4]s", text, m.GetPath(), verbs, rest)
			}
		}
	}
	return nil
}

// kvAreas are what the paths of a mount for secrets begin with.
var kvAreas = []string{"data", "metadata", "delete", "undelete", "destroy", "search"}

// everyNode is where clients reach all nodes, so that they can go on when one fails.
func everyNode(c *cobra.Command, cluster *client.Client, known []string) []string {
	members, err := listMembers(c, cluster)
	if err != nil || len(members) == 0 {
		return known
	}
	var addresses []string
	for _, m := range members {
		addresses = append(addresses, m.APIAddress)
	}
	return addresses
}

func absolute(path string) string {
	if full, err := filepath.Abs(path); err == nil {
		return full
	}
	return path
}

type issuedView struct {
	Serial      string    `json:"serial"`
	Expires     time.Time `json:"expires"`
	CA          string    `json:"ca"`
	Certificate string    `json:"certificate"`
	Key         string    `json:"key"`
}

type certificateView struct {
	Serial  string    `json:"serial"`
	Name    string    `json:"name"`
	Role    string    `json:"role"`
	Issued  time.Time `json:"issued"`
	Expires time.Time `json:"expires"`
	// Policies and Allow are what a client may do.
	Policies []string `json:"policies,omitempty"`
	Allow    []string `json:"allow,omitempty"`
	// Host and Renewals, the serial numbers of the later certificates, belong to enrolled servers.
	Host     string   `json:"host,omitempty"`
	Renewals []string `json:"renewals,omitempty"`
	EntityID string   `json:"entity_id,omitempty"`
}

func listCertificates(c *cobra.Command, cluster *client.Client) ([]certificateView, error) {
	r, err := cluster.Sys().ListCertificates(c.Context(), new(conclavev1.ListCertificatesRequest))
	if err != nil {
		return nil, err
	}
	certificates := []certificateView{}
	for _, x := range r.GetCertificates() {
		v := certificateView{
			Serial: x.GetSerial(), Name: x.GetName(), Issued: x.GetIssued().AsTime(), Expires: x.GetExpires().AsTime(),
			Role: strings.ToLower(strings.TrimPrefix(x.GetRole().String(), "ROLE_")), Policies: x.GetPolicies(), Host: x.GetHost(),
			EntityID: x.GetEntityId(),
		}
		for _, renewal := range x.GetRenewals() {
			v.Renewals = append(v.Renewals, renewal.GetSerial())
		}
		for _, g := range x.GetGrants() {
			v.Allow = append(v.Allow, strings.Join(g.GetCapabilities(), ",")+":"+g.GetPath())
		}
		certificates = append(certificates, v)
	}
	return certificates, nil
}

func certList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List valid certificates", Args: cli.Positional(),
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			certificates, err := listCertificates(c, cluster)
			if err != nil {
				return err
			}
			text := cli.NewTable("NAME", "ROLE", "HOST", "EXPIRES", "POLICIES", "ALLOW", "SERIAL")
			for _, v := range certificates {
				text.Add(v.Name, v.Role, v.Host, cli.FormatTime(v.Expires), strings.Join(v.Policies, ", "), strings.Join(v.Allow, " "), v.Serial)
			}
			return cli.Show(c, certificates, text)
		}),
	}
}

func certRevoke() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "revoke SERIAL", Short: "Revoke a certificate", Args: cli.Positional("SERIAL"),
		Long: `Revoke a certificate immediately on all nodes. Run "conclave operator cert list"
to find its serial number. For an enrolled server, this revokes the certificate
and all its renewals.`,
		Example: "  conclave operator cert revoke 3f0c...",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			certificates, err := listCertificates(c, cluster)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(certificates, func(v certificateView) bool {
				return v.Serial == args[0] || len(v.Renewals) > 0 && ca.Lineage(v.Serial) == ca.Lineage(args[0]) && len(v.Serial) == len(args[0])
			})
			if i < 0 {
				return fmt.Errorf("no valid certificate has the serial %s; run `conclave operator cert list`", args[0])
			}
			v := certificates[i]
			if err := cli.Confirm(c, "This revokes the %s certificate of %s (valid until %s).", v.Role, v.Name, cli.FormatTime(v.Expires)); err != nil {
				return err
			}
			if _, err := cluster.Sys().RevokeCertificate(c.Context(), &conclavev1.RevokeCertificateRequest{Serial: v.Serial}); err != nil {
				return err
			}
			if v.Role == "operator" {
				warnOfRemainingAccess(c, v)
			}
			return cli.Show(c, map[string]string{"revoked": v.Serial}, cli.Linef("Revoked the certificate %s of %s.", v.Serial, cli.Printable(v.Name)))
		}),
	})
}

// warnOfRemainingAccess names what the thief of an operator's laptop could still use.
func warnOfRemainingAccess(c *cobra.Command, v certificateView) {
	if v.EntityID != "" {
		cli.Warn(c, "any logins of "+cli.Printable(v.Name)+" stay valid; if a computer was lost, also run `"+cli.CommandLine(c, "token revoke --path auth/METHOD/users/NAME")+"`")
	}
	// This fails for a caller who has revoked their own certificate.
	unused, _ := cli.CallRoute(c, "read", "sys/enrollment/tokens", new(conclavev1.ListEnrollmentTokensRequest), new(conclavev1.ListEnrollmentTokensResponse))
	for _, t := range unused.GetTokens() {
		if t.CreatedBy == v.Name {
			cli.Warn(c, cli.Printable(fmt.Sprintf("the invitation or enrollment token that %s created for %s stays valid; to revoke it, run `%s`", v.Name, t.Name, cli.CommandLine(c, "enroll token revoke "+advice.Quote(t.Id)))))
		}
	}
}
