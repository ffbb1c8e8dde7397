package access

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// TokenCommand returns "conclave token".
func TokenCommand() *cobra.Command {
	c := cli.Group("token", "Manage tokens", tokenCreate(), tokenExplain(), tokenRenew(), tokenRevoke(), tokenList())
	c.Long = `Manage tokens.

A token authenticates a client and is shown only once, when it is created. Other
commands refer to it by its accessor, which is not secret and cannot
authenticate.`
	return c
}

type tokenFlags struct {
	in          conclavev1.CreateTokenRequest
	ttl, most   cli.Duration
	period      cli.Duration
	wrap        cli.Duration
	final       bool
	certificate string
	field       string
}

func tokenCreate() *cobra.Command {
	var t tokenFlags
	c := &cobra.Command{
		Use: "create", Short: "Create a token", Args: cli.Positional(),
		Long: `Create a token with a subset of your policies, or with the policies of a token
role. Unless it is an orphan, the token is revoked with its parent, and also has
the policies of your entity and groups. It has your team roles only if neither
--policy nor the role names its policies.`,
		Example: `  conclave token create --policy billing --ttl 8h
  conclave token create --policy deploy --uses 1 --field token        # prints only the token
  conclave token create --role ci
  conclave token create --policy billing --bind-cert billing.crt      # requires the certificate's key`,
		RunE: t.run,
	}
	f := c.Flags()
	f.StringSliceVar(&t.in.Policies, "policy", nil, "`policies` to attach (default: your own, or those of the role)")
	f.StringVar(&t.in.Role, "role", "", "create the token from the role at auth/token/roles/`NAME`")
	f.Var(&t.ttl, "ttl", "initial TTL")
	f.Var(&t.most, "max-ttl", "maximum TTL, including renewals")
	f.Var(&t.period, "period", "create a periodic token, which has no maximum TTL but must be renewed within this period")
	f.Uint32Var(&t.in.NumUses, "uses", 0, "maximum `number` of uses")
	f.BoolVar(&t.final, "no-renewal", false, "create a token that cannot be renewed")
	f.BoolVar(&t.in.NoParent, "orphan", false, "create a token with no parent (requires sudo)")
	f.BoolVar(&t.in.NoDefaultPolicy, "no-default-policy", false, "do not attach the default policy")
	f.StringVar(&t.in.Type, "type", "", "token type: service, or batch (not stored; for many short-lived tokens)")
	f.StringVar(&t.in.DisplayName, "name", "", "display `name`")
	f.StringToStringVar(&t.in.Meta, "metadata", nil, "metadata for audit records and lookups, as `key=value`")
	f.Lookup("metadata").DefValue = ""
	f.StringSliceVar(&t.in.BoundCidrs, "cidr", nil, "CIDR `blocks` from which the token can be used")
	f.StringVar(&t.certificate, "bind-cert", "", "bind the token to the client certificate in this `file`")
	f.StringVar(&t.field, "field", "", "print only this `field`, such as token")
	cli.CompleteFields(c, "token", "accessor", "policies", "ttl_seconds", "renewable", "type")
	cli.WrapFlag(c, &t.wrap)
	return cli.WithIdempotencyKey(c)
}

func (t *tokenFlags) run(c *cobra.Command, _ []string) error {
	t.in.TtlSeconds, t.in.ExplicitMaxTtlSeconds, t.in.PeriodSeconds = t.ttl.Seconds(), t.most.Seconds(), t.period.Seconds()
	if t.final {
		t.in.Renewable = new(bool)
	}
	if t.certificate != "" {
		text, err := textfile.Read(t.certificate)
		if err != nil {
			return err
		}
		certificates, err := ca.ParseCertificates(text)
		if err != nil || len(certificates) == 0 {
			return cli.Usagef("%s contains no PEM certificate", t.certificate)
		}
		sum := sha256.Sum256(certificates[0].Raw)
		t.in.CertificateSha256 = sum[:]
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	path := "auth/token/create"
	if t.in.Role != "" {
		path += "/" + t.in.Role
	}
	input, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(&t.in)
	if err != nil {
		return err
	}
	if t.wrap != 0 {
		return cli.ShowWrapped(c, cluster, t.wrap, "write", path, json.RawMessage(input), t.field)
	}
	var made struct {
		Token         string   `json:"client_token"`
		Accessor      string   `json:"accessor"`
		Policies      []string `json:"token_policies"`
		LeaseDuration uint64   `json:"lease_duration"`
		Renewable     bool     `json:"renewable"`
		Type          string   `json:"token_type"`
	}
	if err := cli.Request(cli.IdempotentContext(c), cluster, "write", path, json.RawMessage(input), &made); err != nil {
		return err
	}
	return showLogin(c, loginView{made.Token, made.Accessor, made.Policies, made.LeaseDuration, made.Renewable, made.Type}, t.field)
}

type loginView struct {
	Token      string   `json:"token,omitempty"`
	Accessor   string   `json:"accessor,omitempty"`
	Policies   []string `json:"policies"`
	TTLSeconds uint64   `json:"ttl_seconds"`
	Renewable  bool     `json:"renewable"`
	Type       string   `json:"type"`
}

func showLogin(c *cobra.Command, v loginView, field string) error {
	if field != "" {
		text, err := json.Marshal(v)
		if err != nil {
			return err
		}
		return cli.ShowResponse(c, "the token", text, field)
	}
	life := "never expires"
	if v.TTLSeconds > 0 {
		life = span.String(time.Duration(v.TTLSeconds) * time.Second)
	}
	text := cli.Facts{{"Token", v.Token}, {"Accessor", v.Accessor}, {"Policies", strings.Join(v.Policies, ", ")}, {"TTL", life}}
	return cli.Show(c, v, text)
}

func tokenExplain() *cobra.Command {
	var whose someone
	c := &cobra.Command{
		Use: "show", Short: "Show a token's expiration and capabilities", Args: cli.Positional(),
		Example: "  conclave token show\n  conclave token show --accessor 1c6ac0e4d4a5c6b0e5f1a2b3c4d5e6f7",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			t, err := cluster.Auth().LookupToken(c.Context(), &conclavev1.LookupTokenRequest{Accessor: whose.accessor})
			if config, _ := cli.Config(c); err != nil && whose.accessor == "" && config.Token == "" && config.TokenSource == nil && !errors.Is(err, client.ErrUnavailable) && !errors.Is(err, client.ErrSealed) {
				return fmt.Errorf("%w; run `conclave whoami` if you are not using a token", err)
			}
			if err != nil {
				return err
			}
			paths, text, err := listPaths(c, cluster, &conclavev1.PathsRequest{Accessor: whose.accessor})
			if errors.Is(err, client.ErrDenied) && whose.accessor == "" { // Vault's default policy lacks the rule
				cli.Warn(c, "the capabilities are not shown, because that requires read on sys/policies/paths-self")
				return cli.Show(c, tokenView(t, nil), cli.Sections{tokenFacts(t), cli.Line(t.GetEnd())})
			}
			if err != nil {
				return err
			}
			return cli.Show(c, tokenView(t, paths), cli.Sections{tokenFacts(t), cli.Line(t.GetEnd()), text})
		}),
	}
	c.Flags().BoolVar(&whose.self, "self", false, "show your own token (default)")
	c.Flags().StringVar(&whose.accessor, "accessor", "", "show the token with this `accessor`")
	c.MarkFlagsMutuallyExclusive("self", "accessor")
	return c
}

func tokenView(t *conclavev1.LookupTokenResponse, paths []pathView) map[string]any {
	v := map[string]any{
		"accessor": t.GetAccessor(), "name": t.GetDisplayName(), "policies": t.GetPolicies(), "created": t.GetCreated().AsTime(),
		"ttl_seconds": t.GetTtlSeconds(), "renewable": t.GetRenewable(), "type": t.GetType(), "made_at": t.GetPath(), "end": t.GetEnd(), "paths": paths,
	}
	for name, at := range map[string]*timestamppb.Timestamp{"expires": t.GetExpires(), "latest": t.GetLatest()} {
		if at != nil {
			v[name] = at.AsTime()
		}
	}
	for name, text := range map[string]string{"entity_id": t.GetEntityId(), "role": t.GetRole(), "certificate_sha256": hex.EncodeToString(t.GetCertificateSha256())} {
		if text != "" {
			v[name] = text
		}
	}
	if t.GetNumUses() > 0 {
		v["num_uses"] = t.GetNumUses()
	}
	if len(t.GetMetadata()) > 0 {
		v["metadata"] = t.GetMetadata()
	}
	if len(t.GetBoundCidrs()) > 0 {
		v["bound_cidrs"] = t.GetBoundCidrs()
	}
	return v
}

func tokenFacts(t *conclavev1.LookupTokenResponse) cli.Facts {
	var metadata []string
	for k, v := range t.GetMetadata() {
		metadata = append(metadata, k+"="+v)
	}
	slices.Sort(metadata)
	bound := ""
	if len(t.GetCertificateSha256()) > 0 {
		bound = fmt.Sprintf("SHA-256 %x", t.GetCertificateSha256())
	}
	kind := t.GetType()
	if t.GetOrphan() {
		kind += ", orphan"
	}
	if t.GetPeriodSeconds() > 0 {
		kind += ", periodic (" + span.String(time.Duration(t.GetPeriodSeconds())*time.Second) + ")"
	}
	return cli.Facts{
		{"Accessor", t.GetAccessor()},
		{"Name", t.GetDisplayName()},
		{"Entity", t.GetEntityId()},
		{"Policies", strings.Join(t.GetPolicies(), ", ")},
		{"Type", kind},
		{"Created", cli.FormatTime(t.GetCreated().AsTime()) + " at " + t.GetPath()},
		{"Metadata", strings.Join(metadata, ", ")},
		{"Bound CIDRs", strings.Join(t.GetBoundCidrs(), ", ")},
		{"Bound certificate", bound},
		{"Uses left", cli.FormatNonZero(t.GetNumUses())},
	}
}

func tokenRenew() *cobra.Command {
	var accessor string
	var increment cli.Duration
	c := &cobra.Command{
		Use: "renew", Short: "Renew a token", Args: cli.Positional(),
		Example: "  conclave token renew\n  conclave token renew --accessor 1c6ac0e4d4a5c6b0e5f1a2b3c4d5e6f7 --increment 8h",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			r, err := cluster.Auth().RenewToken(c.Context(), &conclavev1.RenewTokenRequest{Accessor: accessor, IncrementSeconds: increment.Seconds()})
			if err != nil {
				return err
			}
			// Its holder has the token.
			return showLogin(c, loginView{"", r.GetAccessor(), r.GetPolicies(), r.GetTtlSeconds(), r.GetRenewable(), r.GetType()}, "")
		}),
	}
	c.Flags().StringVar(&accessor, "accessor", "", "renew the token with this `accessor` instead of your own")
	c.Flags().Var(&increment, "increment", "requested TTL from now (default: the initial TTL)")
	return c
}

func tokenRevoke() *cobra.Command {
	var self, orphan bool
	var path string
	c := &cobra.Command{
		Use: "revoke [ACCESSOR]...", Short: "Revoke tokens and their child tokens",
		Long: `Revoke tokens and their child tokens. Revocation takes effect immediately on
every node.

Specify tokens by accessor. To revoke a token by its value, pass - and enter it
at the prompt or on standard input. --path revokes all tokens issued by an auth
method, role or user.`,
		Example: `  conclave token revoke 1c6ac0e4d4a5c6b0e5f1a2b3c4d5e6f7
  conclave token revoke - < found-in-a-log
  conclave token revoke --path auth/approle/role/billing`,
		Args: cli.Positional("[ACCESSOR]..."),
		RunE: func(c *cobra.Command, args []string) error {
			if ways := len(args) + strings.Count(fmt.Sprint(self, path != ""), "true"); ways == 0 || ways > 1 && len(args) != ways {
				return cli.Usagef("specify either accessors, --self or --path")
			}
			if slices.ContainsFunc(args, func(a string) bool {
				return strings.HasPrefix(a, "cvs_") || strings.HasPrefix(a, "cvb_") || strings.HasPrefix(a, "hvs.")
			}) {
				return cli.Usagef("this argument is a token, which other users can see on a command line; use `conclave token revoke -` to enter it at a prompt or on standard input")
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			if path != "" {
				path = cli.TrimSlash(path)
				if err := cli.Confirm(c, "This revokes all tokens issued through %s.", cli.Printable(path)); err != nil {
					return err
				}
				err = cli.Call(c, "write", "sys/leases/revoke-prefix/"+path, nil, nil)
			} else {
				err = revokeTokens(c, cluster, args, orphan)
			}
			if err != nil {
				return err
			}
			return cli.Show(c, map[string]any{"revoked": args}, revokedText(args, path))
		},
	}
	c.Flags().BoolVar(&self, "self", false, "revoke your own token")
	c.Flags().BoolVar(&orphan, "orphan", false, "keep the child tokens, as orphans")
	c.Flags().StringVar(&path, "path", "", "revoke all tokens issued through this `path`, such as auth/approle")
	return cli.WithYes(c)
}

func revokeTokens(c *cobra.Command, cluster *client.Client, accessors []string, orphan bool) error {
	requests := []*conclavev1.RevokeTokenRequest{}
	for _, accessor := range accessors {
		r := &conclavev1.RevokeTokenRequest{Accessor: accessor, Orphan: orphan}
		if accessor == "-" {
			token, err := cli.ReadSecret(c, "Token")
			if err != nil {
				return err
			}
			r.Accessor, r.Token = "", string(token)
		}
		if r.Accessor == "" && r.Token == "" { // the API would revoke the caller's token
			return cli.Usagef("the accessor or token is empty; to revoke your own token, use --self")
		}
		requests = append(requests, r)
	}
	if len(accessors) == 0 {
		requests = append(requests, new(conclavev1.RevokeTokenRequest))
	}
	for _, r := range requests {
		if _, err := cluster.Auth().RevokeToken(c.Context(), r); err != nil {
			return err
		}
	}
	return nil
}

func tokenList() *cobra.Command {
	var most int
	c := &cobra.Command{
		Use: "list", Short: "List the accessors of all tokens", Args: cli.Positional(),
		Long: `List the accessors of all tokens. Run "conclave token show --accessor
ACCESSOR" for the details of a token.`,
		RunE: func(c *cobra.Command, _ []string) error {
			all := []string{}
			for after, more := "", true; more && len(all) < most; more = after != "" {
				var page struct {
					Keys []string `json:"keys"`
					Next string   `json:"next_after"`
				}
				err := cli.Call(c, "list", "auth/token/accessors", map[string]any{"after": after, "limit": min(most-len(all), 1000)}, &page)
				if err != nil {
					return err
				}
				all, after = append(all, page.Keys...), page.Next
			}
			return cli.Show(c, all, cli.Line(strings.Join(all, "\n")))
		},
	}
	c.Flags().IntVar(&most, "limit", 10_000, "maximum `number` of accessors to list")
	return c
}

func revokedText(accessors []string, path string) cli.Line {
	switch {
	case path != "":
		return cli.Linef("Revoked all tokens issued through %s.", cli.Printable(path))
	case len(accessors) == 0:
		return "Revoked your token."
	}
	return cli.Linef("Revoked %s.", cli.Plural(len(accessors), "token"))
}
