package pki

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// rotation is one run of "conclave pki rotate".
type rotation struct {
	*mount
	issuer, commonName, csrFile, certificateFile string
	status, doSwitch, retire, cancel, force      bool
	report                                       *conclavev1.PKIRotation
	// raw is the report as the server sent it.
	raw json.RawMessage
}

func rotateCommand() *cobra.Command {
	var r rotation
	c := &cobra.Command{
		Use: "rotate ISSUER", Short: "Replace a root or an intermediate CA without an outage", Args: cli.Positional("ISSUER"),
		Long: `Replace a root or an intermediate CA without an outage. ISSUER is the name or ID
of the old issuer in every stage:

  1. Without flags, the command creates a successor with a new key.
  2. Verifiers get it from MOUNT/trust/roots and MOUNT/trust/crls.
  3. --switch issues new certificates from the successor.
  4. --retire stops the old issuer, once nothing depends on it.

The cluster keeps the progress, so you can repeat any command. If the parent CA
is offline, use --csr-out, sign the CSR, and continue with --certificate.`,
		Example: "  conclave pki rotate intermediate\n  conclave pki rotate intermediate --switch\n  conclave pki rotate intermediate --retire",
		RunE: withMount(func(m *mount, args []string) error {
			r.mount, r.issuer = m, args[0]
			if err := r.check(); err != nil {
				return err
			}
			if err := r.run(); err != nil {
				return err
			}
			return cli.Show(r.Command, r.raw, r.describe())
		}),
	}
	f := c.Flags()
	f.BoolVar(&r.status, "status", false, "show the stage, and change nothing")
	f.BoolVar(&r.doSwitch, "switch", false, "move the default issuer and the roles to the successor")
	f.BoolVar(&r.retire, "retire", false, "permanently stop issuing with the old issuer, and stop publishing it")
	f.BoolVar(&r.cancel, "cancel", false, "cancel the rotation before the switch")
	f.BoolVar(&r.force, "force", false, "switch or retire despite the obstacles")
	f.StringVar(&r.commonName, "common-name", "", "common `name` of the successor (default: the old one with G2, G3, ...)")
	f.StringVar(&r.csrFile, "csr-out", "", "write the CSR to this `file` instead of having the parent sign it")
	f.StringVar(&r.certificateFile, "certificate", "", "PEM `file` with the signed certificate, its CAs and their CRLs")
	return c
}

func (r *rotation) check() error {
	steps := []bool{r.status, r.doSwitch, r.retire, r.cancel, r.certificateFile != "", r.commonName != "" || r.csrFile != ""}
	switch {
	case len(slices.DeleteFunc(steps, func(chosen bool) bool { return !chosen })) > 1:
		return cli.Usagef("specify one step: --status, --switch, --retire, --cancel, --certificate, or --csr-out and --common-name")
	case r.force && !r.doSwitch && !r.retire:
		return cli.Usagef("--force requires --switch or --retire")
	case r.issuer == "" || strings.Contains(r.issuer, "/"):
		return cli.Usagef("ISSUER must be a name or ID; select its mount with --mount")
	}
	return nil
}

func (r *rotation) route() string { return "issuer/" + r.issuer + "/rotation" }

func (r *rotation) load() error {
	if err := r.call("read", r.route(), nil, &r.raw); err != nil {
		return err
	}
	r.report = new(conclavev1.PKIRotation)
	return json.Unmarshal(r.raw, r.report)
}

func (r *rotation) run() error {
	err := r.load()
	if err != nil {
		return err
	}
	switch r.issuer = r.report.Issuer; { // "default" changes with the switch
	case r.status:
		return nil
	case r.doSwitch:
		err = r.call("write", r.route()+"/switch", fields{"force": r.force}, nil)
	case r.retire:
		err = r.call("write", r.route()+"/retire", fields{"force": r.force}, nil)
	case r.cancel:
		err = r.call("delete", r.route(), nil, nil)
	case r.certificateFile != "":
		err = r.importSigned()
	default:
		err = r.create()
	}
	if err != nil {
		return err
	}
	return r.load()
}

// create signs with the caller's own permission on the parent, which can be in another mount.
func (r *rotation) create() error {
	if r.commonName != "" && r.report.Stage != "none" {
		cli.Warn(r.Command, "--common-name has no effect, because the rotation has already started")
	}
	if err := r.call("write", r.route(), fields{"common_name": r.commonName}, nil); err != nil {
		return err
	}
	switch err := r.load(); {
	case err != nil:
		return err
	case r.csrFile != "" && r.report.Csr == "":
		cli.Warn(r.Command, "no CSR was written, because the successor already has a certificate")
		return nil
	case r.csrFile != "":
		files, err := cli.ReplacementFiles(r.csrFile)
		if err != nil {
			return err
		}
		return files.Replace(joinPEM(r.report.Csr))
	case r.report.Signer == "":
		return nil
	}
	var signed bundle
	parent := &mount{r.Command, r.cluster, r.report.Signer}
	in := fields{"csr": r.report.Csr, "use_csr_values": true, "ttl": r.report.TtlSeconds, "max_path_length": r.report.MaxPathLength}
	if err := parent.call("write", "sign-intermediate", in, &signed); err != nil {
		return fmt.Errorf("%w; repeat the command, or use --csr-out to have someone else sign the CSR", err)
	}
	return r.call("write", "issuers/import/cert", fields{"pem_bundle": string(joinPEM(append([]string{signed.Certificate}, signed.Chain...)...))}, nil)
}

func (r *rotation) importSigned() error {
	text, err := cli.ReadText(r.Command, "@"+r.certificateFile)
	switch {
	case err != nil:
		return err
	case r.report.Stage == "none":
		return errors.New("the rotation has not started; get its CSR with --csr-out")
	case bytes.Contains(text, []byte("PRIVATE KEY-----")):
		return fmt.Errorf("%s contains a private key, so it was not sent; remove the key", r.certificateFile)
	case r.report.Csr != "" && !certifies(text, r.report.Csr):
		return fmt.Errorf("%s has no PEM certificate for the CSR of this rotation; get the CSR with --csr-out", r.certificateFile)
	}
	return r.call("write", "issuers/import/cert", fields{"pem_bundle": string(text)}, nil)
}

// certifies reports whether a bundle has a certificate for the key of a CSR.
func certifies(bundle []byte, csr string) bool {
	request, _ := pem.Decode([]byte(csr))
	blocks, _ := pemtext.Blocks(bundle) // the mount reports a damaged block
	for _, block := range blocks {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && request != nil && bytes.Contains(request.Bytes, c.RawSubjectPublicKeyInfo) {
			return true
		}
	}
	return false
}

func (r *rotation) describe() cli.Sections {
	p := r.report
	facts := cli.Facts{{"Issuer", p.Issuer}, {"Successor", cmp.Or(p.Successor, "none")}, {"Stage", p.Stage}, {"Dependent certificates", fmt.Sprint(p.Dependents)}}
	if p.Stage == "distributing" {
		facts = append(facts, cli.Facts{{"Known readers", fmt.Sprint(p.Readers)}}...)
	}
	all := cli.Sections{facts}
	if len(p.OutdatedReaders) > 0 {
		t := cli.NewTable("OUTDATED READER", "PATH", "LAST READ")
		for _, reader := range p.OutdatedReaders {
			t.Add(reader.Address, reader.Path, cli.FormatTime(time.Unix(reader.LastRead, 0)))
		}
		all = append(all, t)
	}
	if len(p.DependentCertificates) > 0 && (r.status || p.Stage == "switched") {
		t := cli.NewTable("DEPENDENT CERTIFICATE", "NAMES", "EXPIRES")
		for _, c := range p.DependentCertificates {
			t.Add(c.SerialNumber, strings.Join(c.Names, ", "), cli.FormatTime(time.Unix(c.Expiration, 0)))
		}
		all = append(all, t)
	}
	list := func(title string, lines ...string) {
		for _, line := range lines {
			title += "\n  " + cli.Printable(line)
		}
		if len(lines) > 0 {
			all = append(all, cli.Linef("%s", title))
		}
	}
	list("Obstacles:", p.Obstacles...)
	list("Not covered:", p.NotCovered...)
	list("Next step:", r.nextStep()...)
	return all
}

func (r *rotation) nextStep() []string {
	command := cli.CommandLine(r.Command, "pki rotate "+advice.Quote(r.issuer))
	if f := r.Flag("namespace"); f != nil && f.Changed {
		command += " --namespace=" + f.Value.String()
	}
	if r.path != "pki" {
		command += " --mount " + r.path
	}
	switch stage := r.report.Stage; {
	case stage == "retired":
		return nil
	case len(r.report.Obstacles) > 0:
		return []string{"Resolve the obstacles, and check again:", command + " --status"}
	case stage == "switched":
		return []string{command + " --retire"}
	case stage == "distributing":
		return []string{command + " --switch"}
	case stage == "signing" && r.csrFile != "":
		return []string{"Sign " + r.csrFile + " with the parent CA, and run:", command + " --certificate FILE"}
	case stage == "signing" && r.report.Signer == "":
		return []string{"No issuer in the namespace can sign the successor. Get its CSR:", command + " --csr-out next.csr"}
	}
	return []string{command}
}
