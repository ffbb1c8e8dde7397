package pki

import (
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/pemtext"
	"github.com/conclave-secrets/conclave/internal/private"
)

const defaultRole = "server"

func issueCommand() *cobra.Command {
	var role, out, csr string
	var ttl cli.Duration
	c := &cobra.Command{
		Use: "issue NAME...", Short: "Issue a certificate and write it to files", Args: cli.Positional("NAME", "[NAME]..."),
		Long: `Issue a certificate and write it to files. Each NAME is a DNS name, an email
address, an IP address or a URI. The first DNS name or email address is also the
common name.

The directory gets tls.crt with the intermediates, tls.key, and ca.crt with the
roots. Existing files are replaced. With --csr, no key is generated or written.

To renew a certificate automatically, use "conclave run" or "conclave agent".`,
		Example: `  conclave pki issue www.example.internal api.example.internal --out /etc/web/tls
  conclave pki issue db.example.internal --csr db.csr --ttl 8h`,
		RunE: withMount(func(m *mount, args []string) (err error) {
			in, route, names := namesOf(args), "issue/", []string{"tls.crt", "ca.crt", "tls.key"}
			if ttl != 0 {
				in["ttl"] = time.Duration(ttl).String()
			}
			if csr != "" {
				text, err := cli.ReadText(m.Command, "@"+csr)
				if err != nil {
					return err
				}
				in["csr"], route, names = string(text), "sign/", names[:2]
			}
			dir := cmp.Or(out, strings.NewReplacer("://", "_", "/", "_", "*", "_", ":", "_", `\`, "_", "..", "_").Replace(args[0]))
			for i := range names {
				names[i] = filepath.Join(dir, names[i])
			}
			return m.issue(route+role, in, dir, names)
		}),
	}
	f := c.Flags()
	f.StringVar(&role, "role", defaultRole, "`name` of the role")
	f.StringVar(&out, "out", "", "output `directory` (default: the first NAME)")
	f.StringVar(&csr, "csr", "", "sign the certificate signing request in this PEM `file`")
	f.Var(&ttl, "ttl", "lifetime of the certificate (default: that of the role)")
	return c
}

func namesOf(args []string) fields {
	lists := map[string][]string{}
	for _, name := range args {
		field := "alt_names"
		if _, err := netip.ParseAddr(name); err == nil {
			field = "ip_sans"
		} else if strings.Contains(name, ":") {
			field = "uri_sans"
		}
		lists[field] = append(lists[field], name)
	}
	in := fields{}
	for field, names := range lists {
		if in[field] = names; field == "alt_names" {
			in["common_name"], in[field] = names[0], names[1:]
		}
	}
	return in
}

// issue reserves the files first, because the key cannot be read again.
func (m *mount) issue(path string, in fields, dir string, names []string) error {
	_, missing := os.Stat(dir)
	if err := private.MkdirAll(dir); err != nil {
		return err
	}
	files, err := cli.ReplacementFiles(names...)
	if err != nil {
		return err
	}
	var b bundle
	if err := m.call("write", path, in, &b); err != nil {
		if err = errors.Join(err, files.Discard()); missing != nil {
			_ = os.Remove(dir) // only if it is empty
		}
		return err
	}
	leaf, err := pemtext.FirstCertificate(b.Certificate)
	if err != nil || len(b.Chain) == 0 {
		return errors.Join(errors.New("the response has no certificate or no chain"), files.Discard())
	}
	intermediates := slices.DeleteFunc(slices.Clone(b.Chain), func(text string) bool {
		c, err := pemtext.FirstCertificate(text)
		return err == nil && isRoot(c)
	})
	roots, err := m.roots(b.Chain, false)
	if err != nil { // the key cannot be read again
		roots = b.Chain[len(b.Chain)-1:]
		cli.Warn(m.Command, "ca.crt has only the end of the chain, because the roots cannot be read: "+err.Error())
	}
	if err := files.Replace(joinPEM(append([]string{b.Certificate}, intermediates...)...), joinPEM(roots...), joinPEM(b.PrivateKey)); err != nil {
		return err
	}
	issued := slices.Concat(leaf.DNSNames, leaf.EmailAddresses)
	for _, ip := range leaf.IPAddresses {
		issued = append(issued, ip.String())
	}
	for _, uri := range leaf.URIs {
		issued = append(issued, uri.String())
	}
	return cli.Show(m.Command, fields{"serial_number": b.Serial, "names": issued, "expires": leaf.NotAfter, "files": names}, cli.Facts{
		{"Names", strings.Join(issued, ", ")}, {"Serial", b.Serial}, {"Expires", cli.FormatTime(leaf.NotAfter)}, {"Files", strings.Join(names, ", ")},
	})
}

func listCommand() *cobra.Command {
	var filter conclavev1.InventoryRequest
	var expiring cli.Duration
	var all bool
	c := &cobra.Command{
		Use: "list", Short: "List certificates and issuers by expiration", Args: cli.Positional(),
		Long: `List certificates and issuers by expiration. The list covers all PKI mounts,
unless you specify --mount. It also has the KV secrets of the class tls-cert. It
lacks revoked certificates, those below a revoked CA, and those of roles with
no_store. A certificate expires with its last valid chain.`,
		Example: "  conclave pki list --expiring 30d\n  conclave pki list --name '*.example.internal' --all",
		RunE: withMount(func(m *mount, _ []string) error {
			if m.Flags().Changed("mount") {
				filter.Path = m.path
			}
			if m.Flags().Changed("expiring") && (expiring < cli.Duration(time.Second) || all) {
				return cli.Usagef("--expiring needs a duration, such as 30d, and cannot be combined with --all")
			}
			filter.ExpiringSeconds = expiring.Seconds()
			found := new(conclavev1.Inventory)
			for _, query := range [][2]string{{"certificate", ""}, {"issuer", ""}, {"secret", "tls-cert"}} {
				filter.Kind, filter.Class = query[0], query[1]
				some, err := m.cluster.Inventory(m.Context(), &filter)
				if err != nil {
					return err
				}
				some.Credentials, found = append(found.Credentials, some.Credentials...), some
			}
			stateOf := func(e *conclavev1.InventoryEntry) string {
				switch {
				case e.Deleted:
					return "deleted"
				case e.Revoked:
					return "revoked"
				case e.Expires != nil && !e.Expires.AsTime().After(found.Time.AsTime()):
					return "expired"
				case e.GetRevocationUnknown():
					return "unknown"
				}
				return "valid"
			}
			found.Credentials = slices.DeleteFunc(found.Credentials, func(e *conclavev1.InventoryEntry) bool {
				return e.Class == "ssh-key" || !all && (e.Deleted || e.Kind == "certificate" && stateOf(e) == "expired")
			})
			slices.SortStableFunc(found.Credentials, func(a, b *conclavev1.InventoryEntry) int { return a.Expires.AsTime().Compare(b.Expires.AsTime()) })
			t := cli.NewTable("PATH", "KIND", "NAMES", "HOLDER", "EXPIRES", "STATE")
			for _, e := range found.Credentials {
				t.Add(e.Path, e.Kind, strings.Join(e.Names, ", "), e.Holder, cli.FormatTime(e.Expires.AsTime()), stateOf(e))
			}
			if slices.ContainsFunc(found.Credentials, (*conclavev1.InventoryEntry).GetRevocationUnknown) {
				cli.Warn(m.Command, "certificates in the state unknown may be revoked, because revocations may have been lost; see 'conclave operator revocations list'")
			}
			for _, line := range found.NotCovered[:max(len(found.NotCovered)-1, 0)] { // the last line is about tokens
				cli.Warn(m.Command, line)
			}
			return cli.ShowMessage(m.Command, found, t.Or(cli.Line("No matching certificates.")))
		}),
	}
	f := c.Flags()
	f.Var(&expiring, "expiring", "only what is valid and expires within this time, such as 30d")
	f.StringVar(&filter.Name, "name", "", "only certificates for this `name`, or for a domain as in *.example.com")
	f.BoolVar(&all, "all", false, "include expired certificates and deleted secrets")
	f.BoolVarP(&filter.Recursive, "recursive", "r", false, "include all child namespaces")
	return c
}

func revokeCommand() *cobra.Command {
	var file, reason string
	c := cli.WithYes(&cobra.Command{
		Use: "revoke [SERIAL]", Short: "Revoke a certificate", Args: cli.Positional("[SERIAL]"),
		Long: `Revoke a certificate, by its serial number, its path in "conclave pki list", or
its file. A certificate of a role with no_store requires the file.

To revoke all certificates of a holder, role, issuer or name, use "conclave
breakglass order".`,
		Example: "  conclave pki revoke 3a:be:17:0c:55:d2:9e:41 --reason superseded\n  conclave pki revoke --file tls.crt --reason key_compromise",
		RunE: withMount(func(m *mount, args []string) error {
			if (len(args) == 1) == (file != "") {
				return cli.Usagef("specify either SERIAL or --file")
			}
			in, what := fields{"reason": reason}, file
			if file != "" {
				text, err := cli.ReadText(m.Command, "@"+file)
				if err != nil {
					return err
				}
				leaf, err := pemtext.FirstCertificate(string(text))
				if err != nil {
					return fmt.Errorf("%s: %w", file, err)
				}
				in["certificate"] = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw})) // without a key in the same file
			} else if at := strings.LastIndex(args[0], "/cert/"); at > 0 {
				m.path, what, in["serial_number"] = args[0][:at], args[0], args[0][at+len("/cert/"):]
			} else {
				what, in["serial_number"] = args[0], args[0]
			}
			if err := cli.Confirm(m.Command, "The certificate %s will be revoked permanently.", cli.Printable(what)); err != nil {
				return err
			}
			var out struct{ State string }
			if err := m.call("write", "revoke", in, &out); err != nil {
				return err
			}
			text := cli.Linef("Revoked the certificate %s.", cli.Printable(what))
			if out.State != "revoked" {
				text = cli.Linef("The certificate %s has expired, so it needs no revocation.", cli.Printable(what))
			}
			return cli.Show(m.Command, fields{"certificate": what, "state": out.State}, text)
		}),
	})
	c.Flags().StringVar(&file, "file", "", "PEM `file` with the certificate")
	c.Flags().StringVar(&reason, "reason", "unspecified", "`reason` for the CRL, such as key_compromise, superseded or cessation_of_operation")
	return c
}
